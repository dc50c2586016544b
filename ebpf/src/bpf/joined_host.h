/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Determines whether the current process is definitely on the host rather than in a container. A
 * process with its own mount or PID namespace might be in a container. A process in the host's
 * namespaces isn't, unless it entered them from a container with setns. `joined_host` tracks the
 * processes that may have done so, and their descendants.
 */
#pragma once

#include "user_memory.h"

/*
 * PIDs that may have joined the host's namespaces from a container. If the map overflows, every
 * process is treated as if it might be in a container.
 */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 16384);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, u32);
	__type(value, u8);
} joined_host SEC(".maps");

struct joined_host_state {
	/* Whether `joined_host` has ever had an entry. Lookups are skipped until it does. */
	u32 any;
	/* Whether an insert ever failed because the map was full. */
	u32 overflowed;
};

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, u32);
	__type(value, struct joined_host_state);
} joined_host_states SEC(".maps");

static __always_inline struct joined_host_state *joined_host_state(void)
{
	u32 zero = 0;

	return bpf_map_lookup_elem(&joined_host_states, &zero);
}

static __always_inline bool has_host_namespaces(struct task_struct *task)
{
	return config_host_mounts &&
	       BPF_CORE_READ(task, nsproxy, mnt_ns, ns.inum) == config_host_mounts &&
	       !BPF_CORE_READ(task, thread_pid, level);
}

/* Like `has_host_namespaces` for the current task, but without helper calls if HAS_TASK_BTF. */
static __always_inline bool is_in_host_namespaces(void)
{
	struct task_struct *task;

	if (!HAS_TASK_BTF)
		return has_host_namespaces(current_task());
	task = bpf_get_current_task_btf();
	return config_host_mounts && task->nsproxy->mnt_ns->ns.inum == config_host_mounts &&
	       !task->thread_pid->level;
}

static __always_inline bool is_definitely_on_host(void)
{
	struct joined_host_state *state;
	u32 pid = current_pid();

	if (!is_in_host_namespaces())
		return false;
	state = joined_host_state();
	if (!state || state->overflowed)
		return false;
	return !state->any || !bpf_map_lookup_elem(&joined_host, &pid);
}

static __always_inline void mark_joined_host(u32 pid)
{
	struct joined_host_state *state = joined_host_state();
	u8 one = 1;

	if (!state)
		return;
	if (bpf_map_update_elem(&joined_host, &pid, &one, BPF_ANY))
		state->overflowed = 1;
	state->any = 1;
}

/*
 * Adds a child to `joined_host` if it's in the host's namespaces but its parent (the current
 * process) might belong to a container.
 */
static __always_inline void inherit_joined_host(struct task_struct *child, u32 child_pid)
{
	if (config_host_mounts && !is_definitely_on_host() && has_host_namespaces(child))
		mark_joined_host(child_pid);
}

static __always_inline void unmark_joined_host(u32 pid)
{
	struct joined_host_state *state = joined_host_state();

	if (state && state->any)
		bpf_map_delete_elem(&joined_host, &pid);
}
