/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Capture scope, record headers and ring buffer output. */
#pragma once

#include "current.h"
#include "preemption.h"
#include "rate.h"
#include "text.h"

/*
 * Returns whether the current task is in the captured cgroup subtree. This walks the cgroup's
 * ancestors because the kernel's helper isn't available on Linux 5.10 and takes a depth that the
 * agent can't determine on a nested node.
 */
__noinline int is_in_scope_cgroup(void)
{
	struct task_struct *task = current_task();
	struct kernfs_node *node = BPF_CORE_READ(task, cgroups, dfl_cgrp, kn);

	for (int step = 0; step < CGROUP_DEPTH_MAX; step++) {
		if (!node)
			return false;
		if (BPF_CORE_READ(node, id) == config_scope_cgroup)
			return true;
		node = (void *)kernfs_parent((u64)node);
	}

	/* Don't let a task escape capture by deeply nesting its cgroups. */
	return true;
}

/* The name of the thread that the agent uses to test event capture. See probe.rs. */
#define PROBE_THREAD "tiercel-probe"

static __always_inline bool is_probe_thread(void)
{
	char name[16] = {};

	bpf_get_current_comm(name, sizeof(name));
	return !__builtin_memcmp(name, PROBE_THREAD, sizeof(PROBE_THREAD));
}

/* Returns whether the current process is in the node and isn't the agent. */
static __always_inline bool is_other_process(void)
{
	u32 pid = current_pid();

	return pid && pid != config_own_pid;
}

/* Returns whether to capture the current process. The caller must have ruled out the agent. */
static __always_inline bool is_other_process_in_scope(u32 pid)
{
	if (NODE_IS_NESTED && !pid)
		return false;
	if (config_scope_cgroup && !is_in_scope_cgroup())
		return false;
	if (config_scope_tree && !bpf_map_lookup_elem(&scope_tree, &pid))
		return false;
	return true;
}

/*
 * Returns whether to capture the current task's events. To avoid a feedback loop, the agent itself
 * is excluded, except for its probe thread.
 */
static __always_inline bool in_scope(void)
{
	u32 pid = current_pid();

	if (pid == config_own_pid)
		return is_probe_thread();
	return is_other_process_in_scope(pid);
}

static __always_inline void fill_actor(struct record_header *header)
{
	if (HAS_TASK_BTF) {
		struct task_struct *task = bpf_get_current_task_btf();
		const struct cred *cred = task->cred;

		header->started_boot_ns = task->group_leader->start_boottime;
		header->uid = cred->euid.val;
		header->gid = cred->egid.val;
	} else {
		struct task_struct *task = current_task();

		header->started_boot_ns = BPF_CORE_READ(task, group_leader, start_boottime);
		header->uid = BPF_CORE_READ(task, cred, euid.val);
		header->gid = BPF_CORE_READ(task, cred, egid.val);
	}
}

static __always_inline void fill_header(struct record_header *header, u16 kind, u8 class, u16 nr,
					s64 result)
{
	header->boot_ns = bpf_ktime_get_boot_ns();
	header->result = result;
	header->pid = current_pid();
	header->tid = current_tid();
	header->kind = kind;
	header->syscall = nr;
	header->cpu = bpf_get_smp_processor_id();
	header->class = class;
	fill_actor(header);
}

/*
 * Returns the wakeup flags for a record. Without flags, the kernel wakes the reader only if it has
 * consumed all earlier records and hasn't turned wakeups off (see wakeups.rs). The record that
 * crosses `config_wake_bytes` always wakes it. Concurrent writers can both miss that threshold, but
 * the reader polls busy rings anyway.
 */
static __always_inline u64 wakeup_flags(void *ring, u32 size)
{
	u64 pending = bpf_ringbuf_query(ring, BPF_RB_AVAIL_DATA);

	if (pending < config_wake_bytes && pending + size >= config_wake_bytes)
		return BPF_RB_FORCE_WAKEUP;
	return 0;
}

#define OUTPUT(ring, data, size) \
	bpf_ringbuf_output(&(ring), data, size, wakeup_flags(&(ring), size))

static __always_inline bool usage_exceeds(void *ring, u32 bytes)
{
	return bpf_ringbuf_query(ring, BPF_RB_AVAIL_DATA) > bytes;
}

/*
 * Picks the ring for a record. Any process can generate CLASS_PROCESS records and failed critical
 * calls in a loop, so both are capped. They go to the critical ring first and spill over to the
 * normal ring. If both rings are at the cap, `*full` is set and the drop is charged to the critical
 * ring. The cap for failed calls is 50% higher so that a fork storm can't mask them.
 */
static __always_inline u32 resolve_class(u32 class, s64 result, bool *full)
{
	u32 bytes = config_process_bytes;

	*full = false;
	if (class == CLASS_CRITICAL && result < 0)
		bytes += bytes / 2;
	else if (class != CLASS_PROCESS)
		return class;

	if (!usage_exceeds(&critical, bytes))
		return CLASS_CRITICAL;
	if (!usage_exceeds(&normal, bytes))
		return CLASS_NORMAL;
	*full = true;
	return CLASS_CRITICAL;
}

static __always_inline struct cgroup_account *get_account(u64 cgroup)
{
	struct cgroup_account *account = bpf_map_lookup_elem(&cgroup_accounts, &cgroup), empty = {};

	if (account)
		return account;
	bpf_map_update_elem(&cgroup_accounts, &cgroup, &empty, BPF_NOEXIST);
	return bpf_map_lookup_elem(&cgroup_accounts, &cgroup);
}

#define CONGESTION_MAX 16

/* Returns 0 until a ring is three-quarters full, and then up to CONGESTION_MAX as it fills. */
static __always_inline u64 ring_congestion(void *ring, u64 three_quarters)
{
	u64 used = bpf_ringbuf_query(ring, BPF_RB_AVAIL_DATA);

	if (used <= three_quarters)
		return 0;
	return 1 + (used - three_quarters) * CONGESTION_MAX * 3 / three_quarters;
}

/* Per-cgroup rate limits apply while this is nonzero. */
static __always_inline u64 class_congestion(u32 class)
{
	if (!config_fair_interval_ns)
		return 0;
	if (class == CLASS_CRITICAL)
		return ring_congestion(&critical, config_process_bytes / 2 * 3);
	if (class == CLASS_NORMAL)
		return ring_congestion(&normal, config_process_bytes / 2 * 3);
	return ring_congestion(&bulk, config_fair_bytes);
}

/*
 * Returns true if the cgroup is over its rate limit for the class. Otherwise, charges the cgroup
 * for one record. Bulk records over the limit are counted as rate-limited.
 *
 * Each level of congestion halves the limit, so the ring keeps room for quiet cgroups even when
 * the agent reads slowly. It still fills up if the agent stops reading.
 */
__noinline int exceeds_cgroup_rate(u64 cgroup, u64 class, u64 congestion)
{
	struct cgroup_account *account = get_account(cgroup);
	u64 interval_ns = config_fair_interval_ns << (congestion - 1);

	if (!account || class >= CLASS_COUNT ||
	    !exceeds_rate(&account->used_until_ns[class], interval_ns, config_fair_burst_ns))
		return false;
	if (class == CLASS_BULK)
		__sync_fetch_and_add(&account->rate_limited, 1);
	return true;
}

static __always_inline void count_dropped(struct class_counters *counter, u32 class)
{
	struct cgroup_account *account = get_account(bpf_get_current_cgroup_id());

	if (class >= CLASS_COUNT)
		return;
	counter->dropped[class]++;
	if (account)
		__sync_fetch_and_add(&account->dropped[class], 1);
}

static __always_inline long output(u32 class, struct record_header *header, u32 size)
{
	if (class == CLASS_CRITICAL)
		return OUTPUT(critical, header, size);
	if (class == CLASS_NORMAL)
		return OUTPUT(normal, header, size);
	return OUTPUT(bulk, header, size);
}

/*
 * Assigns the finished record a sequence number and writes it to the ring for its class, or counts
 * it as dropped or rate-limited. Returns whether the record was written.
 */
__noinline int emit(u32 fixed_bytes, u32 class)
{
	struct scratch *scratch = get_scratch();
	u32 zero = 0;
	struct class_counters *counter = bpf_map_lookup_elem(&counters, &zero);
	struct record_header *header;
	u64 tail_bytes, congestion;
	bool full, is_limited;
	u32 size;

	if (!scratch || !counter)
		return false;

	/* These bounds checks are for the verifier. */
	if (fixed_bytes < sizeof(*header))
		return false;
	BARRIER_VAR(fixed_bytes);
	if (fixed_bytes > FIXED_BYTES_MAX)
		return false;
	tail_bytes = scratch->tail_bytes;
	if (tail_bytes > TAIL_BYTES_MAX)
		return false;
	BARRIER_VAR(tail_bytes);

	header = (struct record_header *)&scratch->bytes[FIXED_BYTES_MAX - fixed_bytes];
	class = resolve_class(class, header->result, &full);
	if (class >= CLASS_COUNT)
		return false;

	header->class = class;
	size = fixed_bytes + tail_bytes;

	/* Records from the agent's probe have sequence number 0 and aren't counted. */
	if (header->pid == config_own_pid)
		return !output(class, header, size);
	header->sequence = ++counter->captured[class];

	/* Records of the other classes matter more, so they count as dropped either way. */
	congestion = class_congestion(class);
	is_limited = congestion &&
		     exceeds_cgroup_rate(bpf_get_current_cgroup_id(), class, congestion);
	if (is_limited && class == CLASS_BULK)
		counter->rate_limited++;
	else if (is_limited || full || output(class, header, size))
		count_dropped(counter, class);
	else
		return true;
	return false;
}
