/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Filters opens by path. Each substring that the rules look for is represented by two of its
 * trigrams (three-byte sequences). A path can only match an alternative (see value_filter.h) if it
 * contains both trigrams of a substring that the alternative looks for.
 *
 * Trigrams never span path components. Component order therefore doesn't matter, and user space
 * can't introduce new trigrams by making the path absolute and normalizing it.
 */
#pragma once

#include "value_filter.h"

/* The table size must equal 2^(32 - TRIGRAM_HASH_SHIFT). */
#define TRIGRAMS_MAX 4096
#define TRIGRAM_HASH_SHIFT 20
/* An open isn't filtered if the combined length of its paths exceeds this limit. */
#define SCANNED_BYTES_MAX 512

struct path_trigrams {
	/*
	 * Masks of alternatives, indexed by trigram hash. The low 32 bits are for a substring's
	 * first trigram, and the high 32 bits are for its second.
	 */
	u64 alternatives[TRIGRAMS_MAX];
};

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 16);
	__type(key, u32);
	__type(value, struct path_trigrams);
} path_trigrams SEC(".maps");

/*
 * Files named by rules. They're keyed by device and inode because they can also be opened through
 * other paths. Entries with device 0 hold a hash of the path instead, which also covers containers
 * and newly created files.
 */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 4096);
	__type(key, struct file_identity);
	__type(value, u8);
} named_files SEC(".maps");

/* Looks up the trigram in the low three bytes of `word`. */
static __always_inline u64 match_trigram(const struct path_trigrams *table, u32 word)
{
	u64 entry = (u64)(word * 0xc2b2af00U >> TRIGRAM_HASH_SHIFT) * sizeof(u64);

	/* This runs for every byte of every path, and the compiler would copy `table` first. */
	asm("%0 += %1" : "+r"(entry) : "r"(table));
	return *(u64 *)entry;
}

/*
 * Returns the alternatives that the paths in the tail can match. If the paths can't be scanned,
 * returns all alternatives.
 */
__noinline int match_tail_paths(u32 trigrams)
{
	struct scratch *scratch = get_scratch();
	u32 index = trigrams - 1;
	struct path_trigrams *table = bpf_map_lookup_elem(&path_trigrams, &index);
	u64 found, length;
	u8 *tail;

	if (!scratch || !table)
		return -1;

	tail = &scratch->bytes[FIXED_BYTES_MAX];
	length = scratch->tail_bytes;
	if (length > SCANNED_BYTES_MAX)
		return -1;
	BARRIER_VAR(length);

	/* Scan the tail as if it were zero-padded at both ends. */
	*(u64 *)&tail[length] = 0;
	tail[length + 8] = 0;
	found = match_trigram(table, *(u32 *)tail << 8);
	/*
	 * Keep the loop branch-free apart from the exit check. The verifier would explore every
	 * combination of any additional branches.
	 */
	for (u64 off = 0; off < SCANNED_BYTES_MAX; off += 8) {
		if (off >= length)
			break;
#pragma unroll
		for (int i = 0; i < 8; i++)
			found |= match_trigram(table, *(u32 *)&tail[off + i]);
	}

	/* An alternative can only match if both of its trigrams were found. */
	return found & found >> 32;
}

/* Returns whether a rule names the file or, on overlayfs, the underlying file. */
static __always_inline bool is_named_file(struct scratch *scratch, const struct file_object *file)
{
	struct file_identity identity = { .device = file->device, .inode = file->inode };

	return bpf_map_lookup_elem(&named_files, &identity) ||
	       (file->layer.length && bpf_map_lookup_elem(&named_files, &scratch->real_file));
}

/*
 * Returns whether the tail has a NUL-terminated copy of every path that user space could associate
 * with the file.
 */
static __always_inline bool has_all_paths(struct scratch *scratch, const struct open_record *record)
{
	const struct file_object *file = &record->file;

	if ((record->path.raw.length | record->path.directory.length | file->path.length) &
	    SPAN_TRUNCATED)
		return false;
	if (!(file->flags & FILE_PRESENT))
		return scratch->call.result < 0;
	/*
	 * If the record has both `layer` and `real_path`, there's no NUL between them in the tail,
	 * so the real path can't be scanned separately.
	 */
	if (record->uncertain || file->flags & FILE_ROOTLESS ||
	    (file->layer.length && record->real_path.length))
		return false;
	return (file->mode & S_IFMT) != S_IFREG ||
	       (file->links <= 1 && !is_named_file(scratch, file));
}

/* Returns true, and counts the open as filtered, if no rule can match any of the file's paths. */
static __always_inline bool is_filtered_by_path(struct scratch *scratch,
						const struct open_record *record)
{
	u32 mask = scratch->call.alternatives;
	struct value_filter *filter;

	if (!scratch->call.plan.values)
		return false;

	filter = get_filter(scratch);
	if (!filter || !filter->trigrams || mask & filter->without_path)
		return false;
	if (mask & match_tail_paths(filter->trigrams) || !has_all_paths(scratch, record))
		return false;
	count_filtered(FILTERED_PATH);
	return true;
}
