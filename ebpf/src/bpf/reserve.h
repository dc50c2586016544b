/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Prevents a flood of opens from masking other opens in the same cgroup. When the bulk ring is
 * nearly full, the first few opens of each file use reserved space: in the critical ring if a rule
 * names the file, and in the normal ring otherwise.
 */
#pragma once

#include "path_filter.h"

/*
 * Limit each executable to 20 reserved opens per file per second, with a burst of 64. Each cgroup
 * and access mode is limited separately.
 */
#define RESERVE_INTERVAL_NS 50000000ULL
#define RESERVE_BURST_NS (64 * RESERVE_INTERVAL_NS)
/* Longer paths aren't looked up in `named_files`. */
#define HASHED_PATH_BYTES_MAX 256

struct open_rate_limit_key {
	struct file_identity file;
	u64 cgroup;
	u64 exe_inode;
	u64 access_mode;
};

/* Rate limiter state (see rate.h). Evicting an entry resets its limiter. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 4096);
	__type(key, struct open_rate_limit_key);
	__type(value, u64);
} reserve_limiters SEC(".maps");

/*
 * Returns whether a rule names the path in the given span. The hash must match `path_identity` in
 * the agent.
 */
__noinline int is_named_path(u32 path)
{
	struct scratch *scratch = get_scratch();
	struct file_identity identity = {};
	u64 start = path & 0xffff, hash = 0;
	u32 length = path >> 16;

	if (!scratch || !length || length > HASHED_PATH_BYTES_MAX || start > TAIL_START_MAX)
		return 0;

	BARRIER_VAR(start);
	for (u32 i = 0; i < HASHED_PATH_BYTES_MAX; i++) {
		if (i >= length)
			break;
		hash = (hash ^ scratch->bytes[FIXED_BYTES_MAX + start + i]) * 0x100000001b3;
	}
	identity.inode = hash;
	return !!bpf_map_lookup_elem(&named_files, &identity);
}

static __always_inline bool exceeds_reserve_rate(const struct open_record *record,
						 struct file *file)
{
	struct open_rate_limit_key key = {
		.file = { .device = record->file.device, .inode = record->file.inode },
		.cgroup = bpf_get_current_cgroup_id(),
		.exe_inode = (u64)BPF_CORE_READ(current_task(), mm, exe_file, f_inode),
		.access_mode = BPF_CORE_READ(file, f_mode) & (FMODE_READ | FMODE_WRITE),
	};

	return key_exceeds_rate(&reserve_limiters, &key, RESERVE_INTERVAL_NS, RESERVE_BURST_NS);
}

/*
 * Picks the ring for an open when the bulk ring is nearly full. Files named by a rule go to the
 * critical ring, where they get a higher limit than forks and failed calls but must leave an eighth
 * of the ring free for execs. Other files can use a quarter of the normal ring. Opens over the
 * reserve's rate limit stay in the bulk ring.
 */
__noinline u32 reserved_class(u64 file_ptr)
{
	struct scratch *scratch = get_scratch();
	struct open_record *record;

	if (!scratch)
		return CLASS_BULK;
	record = FIXED_PART(open_record, scratch);
	if (exceeds_reserve_rate(record, (void *)file_ptr))
		return CLASS_BULK;

	if (!usage_exceeds(&critical, config_process_bytes / 4 * 7) &&
	    (is_named_file(scratch, &record->file) ||
	     is_named_path(span_to_u32(record->file.path)) ||
	     is_named_path(span_to_u32(record->real_path))))
		return CLASS_CRITICAL;
	return usage_exceeds(&normal, config_process_bytes / 2) ? CLASS_BULK : CLASS_NORMAL;
}
