/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Tells a rename that replaces a file from one that adds a name. By the time the call returns, the
 * old file can't be looked up anymore. But a program that transforms a file has opened it before,
 * so opens leave their dentry in a cache, where a rename finds that it has lost its name.
 */
#pragma once

#include "maps.h"

#define OPENED_BITS 12

/* Dentries, by the last eight bytes of the path that opened them. They may have been freed. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1 << OPENED_BITS);
	__type(key, u32);
	__type(value, u64);
} recently_opened SEC(".maps");

/* Returns up to eight of a path's bytes, starting `length` bytes before its end. */
static __always_inline u64 path_word(struct scratch *scratch, struct span path, u64 length)
{
	u64 start = (u64)path.offset + path.length - length, word;

	BARRIER_VAR(start);
	if (start > TAIL_BYTES_MAX || length > path.length || !length)
		return 0;
	word = *(u64 *)&scratch->bytes[FIXED_BYTES_MAX + start];
	return length < 8 ? word & ((1ULL << 8 * length) - 1) : word;
}

static __always_inline u64 *opened_slot(struct scratch *scratch, struct span path)
{
	u64 end = path_word(scratch, path, path.length < 8 ? path.length : 8);
	/* Fibonacci hashing. */
	u32 index = end * 0x9e3779b97f4a7c15 >> (64 - OPENED_BITS);

	return bpf_map_lookup_elem(&recently_opened, &index);
}

static __always_inline void remember_opened(struct scratch *scratch, struct span path,
					    struct dentry *dentry)
{
	u64 *slot = opened_slot(scratch, path);

	if (slot)
		*slot = (u64)dentry;
}

/* Returns whether a file that was opened as `path` has lost that name since. */
static __always_inline bool take_rename_target(struct scratch *scratch, struct span path)
{
	u64 *slot = path.length ? opened_slot(scratch, path) : NULL, name = 0, length;
	struct dentry *dentry = slot ? (void *)*slot : NULL;

	if (!dentry || BPF_CORE_READ(dentry, d_hash.pprev))
		return false;
	*slot = 0;

	/* Many names end alike, so compare how they start. */
	length = BPF_CORE_READ(dentry, d_name.len);
	read_kernel(&name, sizeof(name), BPF_CORE_READ(dentry, d_name.name));
	if (length < 8)
		name &= (1ULL << 8 * length) - 1;
	return name && name == path_word(scratch, path, length);
}
