/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * PIDs as they appear in the node's /proc.
 *
 * A node can itself be a container, as with kind or LXC. The PIDs of such a nested node differ from
 * the kernel's global PIDs, and these functions return 0 for processes outside the node.
 */
#pragma once

#include "kernel.h"

/* The inode number of the node's PID namespace, or 0 for the initial namespace. */
const volatile u32 config_node_pid_namespace = 0;

#define NODE_IS_NESTED (config_node_pid_namespace != 0)

#define MAX_PID_NS_LEVEL 32

static __always_inline struct upid *upid_at_level(struct pid *pid, u32 level)
{
	return (void *)((u64)&pid->numbers[0] + level * sizeof(struct upid));
}

static __always_inline struct pid_namespace *pid_ns_at_level(struct pid *pid, u32 level)
{
	return BPF_CORE_READ(upid_at_level(pid, level), ns);
}

/* Returns the PID in the namespace at this level, or 0 if it is not visible there. */
static __always_inline u32 pid_at_level(struct pid *pid, u32 level)
{
	if (!pid || level > BPF_CORE_READ(pid, level))
		return 0;
	return BPF_CORE_READ(upid_at_level(pid, level), nr);
}

/*
 * Returns the level of a nested node's PID namespace, or 0 if this `struct pid` is outside the
 * node. The agent can't determine the level itself because the kernel hides ancestor namespaces.
 */
__noinline u32 node_pid_ns_level(u64 pid_ptr)
{
	struct pid *pid = (void *)pid_ptr;
	u32 innermost = BPF_CORE_READ(pid, level);

	for (u32 level = 1; level <= MAX_PID_NS_LEVEL && level <= innermost; level++) {
		if (BPF_CORE_READ(upid_at_level(pid, level), ns, ns.inum) ==
		    config_node_pid_namespace)
			return level;
	}
	return 0;
}

static __always_inline u32 pid_in_node(struct pid *pid)
{
	u32 level;

	if (!NODE_IS_NESTED)
		return pid_at_level(pid, 0);
	level = node_pid_ns_level((u64)pid);
	return level ? BPF_CORE_READ(upid_at_level(pid, level), nr) : 0;
}

/* Returns the task's process (thread group) ID. */
static __always_inline u32 task_pid(struct task_struct *task)
{
	if (NODE_IS_NESTED)
		return pid_in_node(BPF_CORE_READ(task, signal, pids[PIDTYPE_TGID]));
	return BPF_CORE_READ(task, tgid);
}

static __always_inline u32 task_tid(struct task_struct *task)
{
	if (NODE_IS_NESTED)
		return pid_in_node(BPF_CORE_READ(task, thread_pid));
	return BPF_CORE_READ(task, pid);
}

/* Returns whether PIDs in the task's syscall arguments refer to the node's PID namespace. */
static __always_inline bool is_in_node_pid_ns(struct task_struct *task)
{
	struct pid *pid = BPF_CORE_READ(task, thread_pid);
	u32 level = BPF_CORE_READ(pid, level);

	return NODE_IS_NESTED ? level && level == node_pid_ns_level((u64)pid) : !level;
}

/* Returns a nested node's init process, given any task in the node. */
static __always_inline struct task_struct *node_init_task(struct task_struct *task)
{
	struct pid *pid = BPF_CORE_READ(task, thread_pid);

	return BPF_CORE_READ(upid_at_level(pid, node_pid_ns_level((u64)pid)), ns, child_reaper);
}
