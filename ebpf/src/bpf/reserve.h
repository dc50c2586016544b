/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Keeps a flood of opens from hiding other opens of the same cgroup. While the bulk ring is nearly
 * full, the first opens of each file use a reserve: in the critical ring if a rule names the file,
 * otherwise in the normal ring.
 */
#pragma once

#include "path_filter.h"

/* One program may use the reserve for 64 opens of one file at once, and then for 20 in a second. */
#define RESERVE_INTERVAL_NS 50000000ULL
#define RESERVE_BURST_NS (64 * RESERVE_INTERVAL_NS)
/* Longer paths are not looked up among those in rules. */
#define NAMED_BYTES_MAX 256

/* The key of a rate limit. Opens that are equal in all of these count as repetitions. */
struct repeated_open {
	struct file_identity file;
	u64 cgroup;
	u64 program;
	u64 access;
};

/* The state of each rate limit (see rate.h). The limit of an evicted entry starts again. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 4096);
	__type(key, struct repeated_open);
	__type(value, u64);
} reserve_rates SEC(".maps");

/*
 * Returns whether a rule names the path at this span of the tail. The hash must be the same as that
 * of `path_identity` in the agent.
 */
__noinline int is_named_path(u32 path)
{
	struct scratch *scratch = scratch_of_cpu();
	struct file_identity identity = {};
	u64 start = path & 0xffff, hash = 0;
	u32 length = path >> 16;

	if (!scratch || !length || length > NAMED_BYTES_MAX || start > TAIL_START_MAX)
		return 0;

	KEEP_BOUND(start);
	for (u32 i = 0; i < NAMED_BYTES_MAX; i++) {
		if (i >= length)
			break;
		hash = (hash ^ scratch->bytes[FIXED_BYTES_MAX + start + i]) * 0x100000001b3;
	}
	identity.inode = hash;
	return !!bpf_map_lookup_elem(&named_files, &identity);
}

static __always_inline bool is_repeated(const struct open_record *record, struct file *file)
{
	struct repeated_open key = {
		.file = { .device = record->file.device, .inode = record->file.inode },
		.cgroup = bpf_get_current_cgroup_id(),
		.program = (u64)BPF_CORE_READ(current_task(), mm, exe_file, f_inode),
		.access = BPF_CORE_READ(file, f_mode) & (FMODE_READ | FMODE_WRITE),
	};

	return key_exceeds_rate(&reserve_rates, &key, RESERVE_INTERVAL_NS, RESERVE_BURST_NS);
}

/*
 * Returns the class, and so the ring, for an open while the bulk ring is nearly full. A file that a
 * rule names goes to the critical ring. It may fill that ring further than forks and failed calls
 * may, but must leave an eighth for execs. Other files may use a quarter of the normal ring.
 */
__noinline u32 reserved_class(u64 file_address)
{
	struct scratch *scratch = scratch_of_cpu();
	struct open_record *record;

	if (!scratch)
		return CLASS_BULK;
	record = FIXED_PART(open_record, scratch);
	if (is_repeated(record, (void *)file_address))
		return CLASS_BULK;

	if (!holds_more(&critical, config_process_bytes / 4 * 7) &&
	    (is_named(scratch, &record->file) || is_named_path(span_number(record->file.path)) ||
	     is_named_path(span_number(record->origin))))
		return CLASS_CRITICAL;
	return holds_more(&normal, config_process_bytes / 2) ? CLASS_BULK : CLASS_NORMAL;
}
