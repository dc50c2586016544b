/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Compares a syscall's paths at entry and exit. */
#pragma once

#include "user_memory.h"

struct saved_paths {
	/* User-space addresses of the paths. */
	u64 addresses[2];
	/* Offsets into `strings`. */
	struct span paths[2];
	u8 strings[2 * STRING_BYTES_MAX];
};

#define SAVED_PATHS_HEADER_BYTES offsetof(struct saved_paths, strings)

/* The paths of in-flight syscalls, keyed by thread. If the map is full, the check is skipped. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 4096);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, u64);
	__type(value, struct saved_paths);
} entry_paths SEC(".maps");

static __always_inline u64 path_address(struct scratch *scratch, s8 position)
{
	return position < 0 ? 0 : syscall_arg(scratch, position);
}

/*
 * Returns whether the saved paths came from the same addresses as the current syscall's paths.
 * Saved paths can be stale if the kernel skips both the exit program for an earlier syscall and the
 * entry program for the current one.
 */
static __always_inline bool is_same_syscall(struct saved_paths *entry, struct scratch *scratch)
{
	return entry->addresses[0] == path_address(scratch, scratch->call.plan.first_path) &&
	       entry->addresses[1] == path_address(scratch, scratch->call.plan.second_path);
}

/*
 * Compares `length` bytes at `tail_offset` in the tail and `saved_offset` in the saved paths. Not
 * inlined, so that the verifier only checks the loop once.
 */
__noinline int bytes_differ(u32 tail_offset, u32 saved_offset, u32 length)
{
	struct scratch *scratch = get_scratch();
	u64 id = bpf_get_current_pid_tgid();
	struct saved_paths *entry = bpf_map_lookup_elem(&entry_paths, &id);
	u64 tail_ptr, saved_ptr, left = 0, right = 0;

	if (!scratch || !entry || tail_offset > TAIL_START_MAX ||
	    saved_offset > sizeof(entry->strings))
		return 0;

	tail_ptr = (u64)scratch->bytes + FIXED_BYTES_MAX + tail_offset;
	saved_ptr = (u64)entry->strings + saved_offset;
	for (u32 i = 0; i < STRING_BYTES_MAX; i += sizeof(u64)) {
		if (i + sizeof(u64) > length)
			break;
		bpf_probe_read_kernel(&left, sizeof(left), (void *)(tail_ptr + i));
		bpf_probe_read_kernel(&right, sizeof(right), (void *)(saved_ptr + i));
		if (left != right)
			return 1;
	}

	/* Compare the trailing partial word. */
	left = right = 0;
	bpf_probe_read_kernel(&left, length & 7, (void *)(tail_ptr + (length & ~7U)));
	bpf_probe_read_kernel(&right, length & 7, (void *)(saved_ptr + (length & ~7U)));
	return left != right;
}

/*
 * Returns whether a path changed. A path that was empty or unreadable at entry or exit is treated
 * as unchanged. An unreadable path's page may simply have been swapped out.
 */
static __always_inline bool path_differs(struct span at_exit, struct span saved)
{
	if (!(at_exit.length & ~SPAN_TRUNCATED) || !(saved.length & ~SPAN_TRUNCATED))
		return false;
	if (at_exit.length != saved.length)
		return true;
	return bytes_differ(at_exit.offset, saved.offset, at_exit.length & ~SPAN_TRUNCATED);
}

/* Appends a path that was saved at syscall entry. */
static __always_inline struct span append_saved_path(struct saved_paths *entry, struct span saved)
{
	u32 offset = saved.offset, length = saved.length & ~SPAN_TRUNCATED;

	if (!length || offset + length > sizeof(entry->strings))
		return to_span(0);
	return to_span(append_kernel_bytes(&entry->strings[offset], length));
}

/* Writes a record with both versions of the paths. The current paths are still in the tail. */
static __always_inline void record_path_change(struct scratch *scratch, struct saved_paths *entry,
					       struct span *at_exit)
{
	struct path_change_record *record = FIXED_PART(path_change_record, scratch);
	u32 tail_bytes = scratch->tail_bytes;

	__builtin_memset(record, 0, sizeof(*record));
	fill_syscall_header(&record->header, scratch, RECORD_PATH_CHANGE);
	scratch->tail_bytes = tail_bytes;

	record->at_exit[0] = at_exit[0];
	record->at_exit[1] = at_exit[1];
	record->at_entry[0] = append_saved_path(entry, entry->paths[0]);
	record->at_entry[1] = append_saved_path(entry, entry->paths[1]);
	emit(sizeof(*record), scratch->call.plan.class);
}

/*
 * Emits an additional record if either path has changed since syscall entry, then discards the
 * saved paths. `first` and `second` are the packed spans of the paths at exit.
 */
__noinline int compare_paths(u32 first, u32 second)
{
	struct scratch *scratch = get_scratch();
	u64 id = bpf_get_current_pid_tgid();
	struct saved_paths *entry = bpf_map_lookup_elem(&entry_paths, &id);
	struct span at_exit[2] = { to_span(first), to_span(second) };

	if (!scratch || !entry)
		return 0;

	if (is_same_syscall(entry, scratch) && (path_differs(at_exit[0], entry->paths[0]) ||
						path_differs(at_exit[1], entry->paths[1])))
		record_path_change(scratch, entry, at_exit);
	bpf_map_delete_elem(&entry_paths, &id);
	return 0;
}
