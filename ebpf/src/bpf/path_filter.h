/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Filters opens by the names of the file. Each text that rules search for in a path is represented
 * by two sequences of three of its bytes (trigrams). A path can match an alternative (see
 * value_filter.h) only if it contains both of its trigrams.
 *
 * A trigram never spans two components of a path. So the order of the components does not matter,
 * and a path gains no trigram when user space makes it absolute and normalises it.
 */
#pragma once

#include "value_filter.h"

/* A power of two that matches the width of the hash. */
#define TRIGRAMS_MAX 4096
#define TRIGRAM_HASH_SHIFT 20
/* Opens whose paths together are longer are not filtered. */
#define SCANNED_BYTES_MAX 512

struct path_trigrams {
	/* The lower half is for the first trigram of a text, the upper half for the second. */
	u64 alternatives[TRIGRAMS_MAX];
};

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 16);
	__type(key, u32);
	__type(value, struct path_trigrams);
} path_trigrams SEC(".maps");

/*
 * The files that rules name, by device and inode, because they can be opened by other names too.
 * Entries with device 0 are hashes of the paths in rules, which also cover containers and new
 * files.
 */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 4096);
	__type(key, struct file_identity);
	__type(value, u8);
} named_files SEC(".maps");

/* Looks up the trigram in the lower three bytes of a word. */
static __always_inline u64 alternatives_of_trigram(const struct path_trigrams *table, u32 word)
{
	return table->alternatives[word * 0xc2b2af00U >> TRIGRAM_HASH_SHIFT];
}

/* Returns the alternatives that the paths in the tail can match, or all if this is unknown. */
__noinline int alternatives_of_tail(u32 trigrams)
{
	struct scratch *scratch = scratch_of_cpu();
	u32 place = trigrams - 1;
	struct path_trigrams *table = bpf_map_lookup_elem(&path_trigrams, &place);
	u64 found, length;
	u8 *tail;

	if (!scratch || !table)
		return -1;

	tail = &scratch->bytes[FIXED_BYTES_MAX];
	length = scratch->tail_bytes;
	if (length > SCANNED_BYTES_MAX)
		return -1;
	KEEP_BOUND(length);

	/* The tail is scanned as if zeros preceded and followed it. */
	*(u64 *)&tail[length] = 0;
	found = alternatives_of_trigram(table, *(u32 *)tail << 8);
	/*
	 * The loop has no branch except its exit. The verifier would explore every combination of
	 * further branches.
	 */
	for (u64 at = 0; at < SCANNED_BYTES_MAX; at += 4) {
		if (at >= length)
			break;
#pragma unroll
		for (int i = 0; i < 4; i++)
			found |= alternatives_of_trigram(table, *(u32 *)&tail[at + i]);
	}

	/* An alternative is possible only if both its first and its second trigram were found. */
	return found & found >> 32;
}

/* Returns whether a rule names the file, or the real file in the layer of its overlay. */
static __always_inline bool is_named(struct scratch *scratch, const struct file_object *file)
{
	struct file_identity identity = { .device = file->device, .inode = file->inode };

	return bpf_map_lookup_elem(&named_files, &identity) ||
	       (file->layer.length && bpf_map_lookup_elem(&named_files, &scratch->in_layer));
}

/*
 * Returns whether the tail contains every name by which user space may know the file, each followed
 * by a zero.
 */
static __always_inline bool has_all_names(struct scratch *scratch, const struct open_record *record)
{
	const struct file_object *file = &record->file;

	if ((record->path.given.length | record->path.directory.length | file->path.length) &
	    SPAN_CUT)
		return false;
	if (!(file->flags & FILE_PRESENT))
		return scratch->call.result < 0;
	/*
	 * If the record has both a layer and an origin, no zero separates them in the tail, so the
	 * origin cannot be scanned as a name of its own.
	 */
	if (record->uncertain || file->flags & FILE_ROOTLESS ||
	    (file->layer.length && record->origin.length))
		return false;
	return (file->mode & S_IFMT) != S_IFREG || (file->links <= 1 && !is_named(scratch, file));
}

/*
 * Returns whether no rule can match the names of the opened file, and then counts it as filtered.
 */
static __always_inline bool is_filtered_by_path(struct scratch *scratch,
						const struct open_record *record)
{
	u32 left = scratch->call.alternatives;
	struct value_filter *filter;

	if (!scratch->call.plan.values)
		return false;

	filter = filter_of(scratch);
	if (!filter || !filter->trigrams || left & filter->without_path)
		return false;
	if (left & alternatives_of_tail(filter->trigrams) || !has_all_names(scratch, record))
		return false;
	count_filtered(FILTERED_PATH);
	return true;
}
