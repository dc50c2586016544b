/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Scope of the capture, the header of a record, and the output to the ring buffers. */
#pragma once

#include "current.h"
#include "preemption.h"
#include "rate.h"
#include "text.h"

/*
 * Returns whether the current task is in the cgroup of the scope, or below it. The kernel's helper
 * for this is missing in Linux 5.10, and needs a depth that the agent of a nested node cannot know.
 */
__noinline int is_in_scope_cgroup(void)
{
	struct task_struct *task = current_task();
	struct kernfs_node *directory = BPF_CORE_READ(task, cgroups, dfl_cgrp, kn);

	for (int step = 0; step < CGROUP_STEPS_MAX; step++) {
		if (!directory)
			return false;
		if (BPF_CORE_READ(directory, id) == config_scope_cgroup)
			return true;
		directory = (void *)kernfs_parent((u64)directory);
	}

	/* A task must not be able to leave the scope by nesting its cgroups deeply. */
	return true;
}

/* The name of the thread with which the agent tests its capture: see probe.rs. */
#define PROBE_THREAD "tiercel-probe"

static __always_inline bool has_name_of_probe(void)
{
	char name[16] = {};

	bpf_get_current_comm(name, sizeof(name));
	return !__builtin_memcmp(name, PROBE_THREAD, sizeof(PROBE_THREAD));
}

/* Returns whether the current process belongs to the node, and is not the agent. */
static __always_inline bool is_other_process(void)
{
	u32 pid = current_pid();

	return pid && pid != config_own_pid;
}

/* Returns whether the current process, which has this ID and is not the agent, is captured. */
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
 * Returns whether events of the current task are captured. Events of the agent itself are not,
 * because each would cause the next one. Only its probe is an exception.
 */
static __always_inline bool in_scope(void)
{
	u32 pid = current_pid();

	if (pid == config_own_pid)
		return has_name_of_probe();
	return is_other_process_in_scope(pid);
}

static __always_inline void fill_actor(struct record_header *header)
{
	if (TASK_IS_TYPED) {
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

static __always_inline void fill_header(struct record_header *header, u16 kind, u8 class,
					u16 number, s64 result)
{
	header->boot_ns = bpf_ktime_get_boot_ns();
	header->result = result;
	header->pid = current_pid();
	header->tid = current_tid();
	header->kind = kind;
	header->syscall = number;
	header->cpu = bpf_get_smp_processor_id();
	header->class = class;
	fill_actor(header);
}

/*
 * Waking the reader costs the traced process several microseconds. So each ring may cause 16
 * wake-ups at once, and 250 in a second.
 */
#define WAKE_INTERVAL_NS 4000000ULL
#define WAKE_BURST_NS (16 * WAKE_INTERVAL_NS)

u64 wake_used_until_ns[CLASS_COUNT] = {};

/*
 * Returns whether a ring may wake the reader. A ring that exceeds the rate causes no wake-ups until
 * its records pause, because the reader polls a busy ring at its shortest interval anyway.
 */
static __always_inline bool may_wake(u32 class)
{
	if (!exceeds_rate(&wake_used_until_ns[class], WAKE_INTERVAL_NS, WAKE_BURST_NS))
		return true;
	wake_used_until_ns[class] = bpf_ktime_get_boot_ns() + WAKE_BURST_NS + WAKE_INTERVAL_NS;
	return false;
}

/*
 * Returns the flags that wake the reader for the first record in an empty ring, and for the record
 * that takes the pending bytes across the threshold. If two CPUs write at the same time, both may
 * miss the threshold; the reader also polls on a timer.
 */
static __always_inline u64 wake_flags(void *ring, u32 class, u32 size)
{
	u64 pending;

	if (!config_wake_bytes)
		return BPF_RB_NO_WAKEUP;

	pending = bpf_ringbuf_query(ring, BPF_RB_AVAIL_DATA);
	if (!pending && may_wake(class))
		return BPF_RB_FORCE_WAKEUP;
	if (pending < config_wake_bytes && pending + size >= config_wake_bytes)
		return BPF_RB_FORCE_WAKEUP;
	return BPF_RB_NO_WAKEUP;
}

#define OUTPUT(ring, class, data, size) \
	bpf_ringbuf_output(&(ring), data, size, wake_flags(&(ring), class, size))

static __always_inline bool holds_more(void *ring, u32 bytes)
{
	return bpf_ringbuf_query(ring, BPF_RB_AVAIL_DATA) > bytes;
}

/*
 * Returns the class of the ring that a record goes to. Any process can cause CLASS_PROCESS records
 * and failed critical calls in a loop, so these two may fill a ring only up to a limit. They use
 * the critical ring first, and then the normal ring. If both are at the limit, `*full` is set, and
 * the record counts as dropped from the critical ring. The limit for failed calls is 50% higher, so
 * that a fork storm does not hide them.
 */
static __always_inline u32 resolve_class(u32 class, s64 result, bool *full)
{
	u32 bytes = config_process_bytes;

	*full = false;
	if (class == CLASS_CRITICAL && result < 0)
		bytes += bytes / 2;
	else if (class != CLASS_PROCESS)
		return class;

	if (!holds_more(&critical, bytes))
		return CLASS_CRITICAL;
	if (!holds_more(&normal, bytes))
		return CLASS_NORMAL;
	*full = true;
	return CLASS_CRITICAL;
}

static __always_inline struct cgroup_account *account_of(u64 cgroup)
{
	struct cgroup_account *account = bpf_map_lookup_elem(&cgroup_accounts, &cgroup), fresh = {};

	if (account)
		return account;
	bpf_map_update_elem(&cgroup_accounts, &cgroup, &fresh, BPF_NOEXIST);
	return bpf_map_lookup_elem(&cgroup_accounts, &cgroup);
}

/* Returns whether the bulk ring is so full that the rate limits of cgroups apply. */
static __always_inline bool is_bulk_ring_crowded(void)
{
	return config_fair_interval_ns && holds_more(&bulk, config_fair_bytes);
}

/* Returns whether a cgroup has exceeded its rate limit, and otherwise charges one record to it. */
static __always_inline bool exceeds_share(struct cgroup_account *account)
{
	if (!account ||
	    !exceeds_rate(&account->used_until_ns, config_fair_interval_ns, config_fair_burst_ns))
		return false;
	__sync_fetch_and_add(&account->rate_limited, 1);
	return true;
}

static __always_inline void count_dropped(struct class_counters *counter, u32 class)
{
	struct cgroup_account *account = account_of(bpf_get_current_cgroup_id());

	if (class >= CLASS_COUNT)
		return;
	counter->dropped[class]++;
	if (account)
		__sync_fetch_and_add(&account->dropped[class], 1);
}

static __always_inline long output(u32 class, struct record_header *header, u32 size)
{
	if (class == CLASS_CRITICAL)
		return OUTPUT(critical, CLASS_CRITICAL, header, size);
	if (class == CLASS_NORMAL)
		return OUTPUT(normal, CLASS_NORMAL, header, size);
	return OUTPUT(bulk, CLASS_BULK, header, size);
}

/*
 * Assigns a sequence number to the finished record and writes it to the ring of its class, or
 * counts it as dropped or rate-limited.
 */
__noinline int emit(u32 fixed_bytes, u32 class)
{
	struct scratch *scratch = scratch_of_cpu();
	u32 zero = 0;
	struct class_counters *counter = bpf_map_lookup_elem(&counters, &zero);
	struct record_header *header;
	u64 tail_bytes;
	bool full;
	u32 size;

	if (!scratch || !counter)
		return 0;

	/* The verifier needs these checks to know the bounds of the record. */
	if (fixed_bytes < sizeof(*header))
		return 0;
	KEEP_BOUND(fixed_bytes);
	if (fixed_bytes > FIXED_BYTES_MAX)
		return 0;
	tail_bytes = scratch->tail_bytes;
	if (tail_bytes > TAIL_BYTES_MAX)
		return 0;
	KEEP_BOUND(tail_bytes);

	header = (struct record_header *)&scratch->bytes[FIXED_BYTES_MAX - fixed_bytes];
	class = resolve_class(class, header->result, &full);
	if (class >= CLASS_COUNT)
		return 0;

	header->class = class;
	size = fixed_bytes + tail_bytes;

	/* A record of the agent's probe keeps the sequence number 0, and is not counted. */
	if (header->pid == config_own_pid) {
		output(class, header, size);
		return 0;
	}
	header->sequence = ++counter->captured[class];

	if (class == CLASS_BULK && is_bulk_ring_crowded() &&
	    exceeds_share(account_of(bpf_get_current_cgroup_id())))
		counter->rate_limited++;
	else if (full || output(class, header, size))
		count_dropped(counter, class);
	return 0;
}
