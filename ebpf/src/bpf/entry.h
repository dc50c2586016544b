/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Paths at the start of system calls, and their comparison with the paths at the end. */
#pragma once

#include "user_memory.h"

struct entered {
	/* Where the paths are in user memory. */
	u64 addresses[2];
	/* Offsets in `texts`. */
	struct span paths[2];
	u8 texts[2 * TEXT_BYTES_MAX];
};

#define ENTERED_HEAD_BYTES offsetof(struct entered, texts)

/*
 * The paths of the running calls, by thread. If the map is full, the paths of a call are not
 * compared.
 */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 4096);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, u64);
	__type(value, struct entered);
} entered_calls SEC(".maps");

static __always_inline u64 address_of_path(struct scratch *scratch, s8 position)
{
	return position < 0 ? 0 : argument_of(scratch, position);
}

/*
 * Returns false if the stored paths are those of an earlier call. That happens if the kernel has
 * skipped the programs both at the end of that call and at the start of the current one.
 */
static __always_inline bool is_of_current_call(struct entered *entered, struct scratch *scratch)
{
	return entered->addresses[0] == address_of_path(scratch, scratch->call.plan.first_path) &&
	       entered->addresses[1] == address_of_path(scratch, scratch->call.plan.second_path);
}

/*
 * Compares `length` bytes at the offset `now` in the tail with those at the offset `then` in the
 * stored paths. The function is not inlined, so that the verifier checks the loop only once.
 */
__noinline int pieces_differ(u32 now, u32 then, u32 length)
{
	struct scratch *scratch = scratch_of_cpu();
	u64 id = bpf_get_current_pid_tgid();
	struct entered *entered = bpf_map_lookup_elem(&entered_calls, &id);
	u64 now_at, then_at, left = 0, right = 0;

	if (!scratch || !entered || now > TAIL_START_MAX || then > sizeof(entered->texts))
		return 0;

	now_at = (u64)scratch->bytes + FIXED_BYTES_MAX + now;
	then_at = (u64)entered->texts + then;
	for (u32 i = 0; i < TEXT_BYTES_MAX; i += sizeof(u64)) {
		if (i + sizeof(u64) > length)
			break;
		bpf_probe_read_kernel(&left, sizeof(left), (void *)(now_at + i));
		bpf_probe_read_kernel(&right, sizeof(right), (void *)(then_at + i));
		if (left != right)
			return 1;
	}

	/* Compare the rest that is shorter than a word. */
	left = right = 0;
	bpf_probe_read_kernel(&left, length & 7, (void *)(now_at + (length & ~7U)));
	bpf_probe_read_kernel(&right, length & 7, (void *)(then_at + (length & ~7U)));
	return left != right;
}

/*
 * Returns whether a path has changed. A path that could not be read at the start or at the end
 * does not count as changed, because its page may have been swapped out.
 */
static __always_inline bool path_differs(struct span now, struct span then)
{
	if (!(now.length & ~SPAN_CUT) || !(then.length & ~SPAN_CUT))
		return false;
	if (now.length != then.length)
		return true;
	return pieces_differ(now.offset, then.offset, now.length & ~SPAN_CUT);
}

/* Appends a path as it was at the start of the call. */
static __always_inline struct span append_then(struct entered *entered, struct span then)
{
	u32 offset = then.offset, length = then.length & ~SPAN_CUT;

	if (!length || offset + length > sizeof(entered->texts))
		return span_of(0);
	return span_of(append_kernel_bytes(&entered->texts[offset], length));
}

/* Writes a record with both versions of the paths. The current paths are still in the tail. */
static __always_inline void record_changed(struct scratch *scratch, struct entered *entered,
					   struct span *now)
{
	struct path_change_record *record = FIXED_PART(path_change_record, scratch);
	u32 tail_bytes = scratch->tail_bytes;

	__builtin_memset(record, 0, sizeof(*record));
	fill_call_header(&record->header, scratch, RECORD_PATH_CHANGE);
	scratch->tail_bytes = tail_bytes;

	record->now[0] = now[0];
	record->now[1] = now[1];
	record->then[0] = append_then(entered, entered->paths[0]);
	record->then[1] = append_then(entered, entered->paths[1]);
	emit(sizeof(*record), scratch->call.plan.class);
}

/* Writes an additional record if a path of the call was different when the call started. */
__noinline int compare_paths(u32 first, u32 second)
{
	struct scratch *scratch = scratch_of_cpu();
	u64 id = bpf_get_current_pid_tgid();
	struct entered *entered = bpf_map_lookup_elem(&entered_calls, &id);
	struct span now[2] = { span_of(first), span_of(second) };

	if (!scratch || !entered)
		return 0;

	if (is_of_current_call(entered, scratch) &&
	    (path_differs(now[0], entered->paths[0]) || path_differs(now[1], entered->paths[1])))
		record_changed(scratch, entered, now);
	bpf_map_delete_elem(&entered_calls, &id);
	return 0;
}
