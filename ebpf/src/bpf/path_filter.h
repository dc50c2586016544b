/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Filters opens by the names of the file. Each text that rules search for in a path is represented by three of its
 * bytes (a trigram). A path can only match the alternatives whose trigrams it contains. Trigrams never include a slash,
 * so paths written from the leaf to the root, with zeros instead of slashes, contain the same ones.
 */
#pragma once

#include "value_filter.h"

/* A power of two that matches the width of the hash. */
#define TRIGRAMS_MAX 4096
#define TRIGRAM_HASH_SHIFT 20
/* Opens with longer paths are not filtered. */
#define SCANNED_BYTES_MAX 256
/*
 * The path needs normalisation: it contains `//` or `/.`, or ends with a slash. Filters have fewer alternatives than
 * bits, so the bit is free.
 */
#define PATH_IS_UNCLEAN (1U << 31)
/* The characters `/.`; `//` differs in the lowest bit. */
#define DOTTED 0x2f2e

struct path_trigrams {
	u32 alternatives[TRIGRAMS_MAX];
};

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 16);
	__type(key, u32);
	__type(value, struct path_trigrams);
} path_trigrams SEC(".maps");

/*
 * Files that rules name. They can be opened by any other name. Entries with device 0 are hashes of the paths in rules,
 * which also apply to containers and to new files.
 */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 4096);
	__type(key, struct file_identity);
	__type(value, u8);
} named_files SEC(".maps");

/* Returns the alternatives that a path in the tail can match, or all if this is unknown. */
__noinline int alternatives_of_path(u32 trigrams, u32 path)
{
	struct scratch *scratch = scratch_of_cpu();
	u32 place = trigrams - 1, length = path >> 16, found = 0, last = 0;
	struct path_trigrams *table = bpf_map_lookup_elem(&path_trigrams, &place);
	u64 start = path & 0xffff;

	if (!scratch || !table || !length || length > SCANNED_BYTES_MAX || start > TAIL_START_MAX)
		return -1;
	KEEP_BOUND(start);
	/* No branch except the end of the loop: the verifier would follow every combination. */
	for (u32 i = 0; i < SCANNED_BYTES_MAX; i++) {
		if (i >= length)
			break;
		last = (last << 8 | scratch->bytes[FIXED_BYTES_MAX + start + i]) & 0xffffff;
		found |= table->alternatives[last * 2654435761U >> TRIGRAM_HASH_SHIFT];
		/* Negative only for the two pairs `/.` and `//`. */
		found |= (((last & 0xffff) ^ DOTTED) - 2) & PATH_IS_UNCLEAN;
	}
	return (last & 0xff) == '/' ? found | PATH_IS_UNCLEAN : found;
}

static __always_inline bool is_named(struct scratch *scratch, const struct file_object *file)
{
	struct file_identity identity = { .device = file->device, .inode = file->inode };

	return bpf_map_lookup_elem(&named_files, &identity) ||
	       (file->layer.length && bpf_map_lookup_elem(&named_files, &scratch->in_layer));
}

/*
 * Returns whether user space may know the file by further names, besides the given path and the path from the kernel.
 */
static __always_inline bool may_have_other_names(struct scratch *scratch, const struct file_object *file)
{
	if (file->flags & FILE_ROOTLESS)
		return true;
	return ((file->mode & S_IFMT) == S_IFREG && file->links > 1) || is_named(scratch, file);
}

/* Returns whether no rule can match the names of the opened file, and counts the event as filtered. */
static __always_inline bool is_filtered_by_path(struct scratch *scratch, const struct open_record *record)
{
	u32 left = scratch->call.alternatives, given;
	struct value_filter *filter;

	if (!scratch->call.plan.values)
		return false;
	filter = filter_of(scratch);
	if (!filter || !filter->trigrams || left & filter->without_path || record->path.flags & GIVEN_RELATIVE)
		return false;
	given = alternatives_of_path(filter->trigrams, span_number(record->path.given));
	if (given & (left | PATH_IS_UNCLEAN))
		return false;
	if (record->file.flags & FILE_PRESENT) {
		if (record->uncertain || may_have_other_names(scratch, &record->file))
			return false;
		if (record->origin.length && left & alternatives_of_path(filter->trigrams, span_number(record->origin)))
			return false;
		if (left & alternatives_of_path(filter->trigrams, span_number(record->file.path)))
			return false;
	} else if (scratch->call.result >= 0) {
		return false;
	}
	count_filtered(FILTERED_PATH);
	return true;
}
