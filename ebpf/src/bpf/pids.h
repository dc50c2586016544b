/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Process IDs as the /proc of the node shows them.
 *
 * A node can itself be a container, as in kind or LXC. Its processes then have other IDs than the
 * kernel uses, and the processes outside of the node have none. The functions here return 0 for
 * those.
 */
#pragma once

#include "kernel.h"

/* The inode number of the node's PID namespace, or 0 if that is the initial one of the kernel. */
const volatile u32 config_node_pid_namespace = 0;

#define NODE_IS_NESTED (config_node_pid_namespace != 0)

/* MAX_PID_NS_LEVEL of the kernel. */
#define PID_LEVEL_MAX 32

static __always_inline struct upid *upid_at_level(struct pid *pid, u32 level)
{
	return (void *)((u64)&pid->numbers[0] + level * sizeof(struct upid));
}

static __always_inline struct pid_namespace *pid_namespace_of(struct pid *pid, u32 level)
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
 * Returns the level of a nested node's PID namespace, or 0 if this `struct pid` is outside of the
 * node. The agent cannot find out that level, because the kernel hides the levels above it.
 */
__noinline u32 level_of_node(u64 pid_address)
{
	struct pid *pid = (void *)pid_address;
	u32 innermost = BPF_CORE_READ(pid, level);

	for (u32 level = 1; level <= PID_LEVEL_MAX && level <= innermost; level++) {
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
	level = level_of_node((u64)pid);
	return level ? BPF_CORE_READ(upid_at_level(pid, level), nr) : 0;
}

/* Returns the ID of the process to which a thread belongs. */
static __always_inline u32 pid_of(struct task_struct *task)
{
	if (NODE_IS_NESTED)
		return pid_in_node(BPF_CORE_READ(task, signal, pids[PIDTYPE_TGID]));
	return BPF_CORE_READ(task, tgid);
}

static __always_inline u32 tid_of(struct task_struct *task)
{
	if (NODE_IS_NESTED)
		return pid_in_node(BPF_CORE_READ(task, thread_pid));
	return BPF_CORE_READ(task, pid);
}

/* Returns whether the IDs that a task passes to system calls are those of the node. */
static __always_inline bool uses_pids_of_node(struct task_struct *task)
{
	struct pid *pid = BPF_CORE_READ(task, thread_pid);
	u32 level = BPF_CORE_READ(pid, level);

	return NODE_IS_NESTED ? level && level == level_of_node((u64)pid) : !level;
}

/* Returns the first process of a nested node, given a task within that node. */
static __always_inline struct task_struct *init_of_node(struct task_struct *task)
{
	struct pid *pid = BPF_CORE_READ(task, thread_pid);

	return BPF_CORE_READ(upid_at_level(pid, level_of_node((u64)pid)), ns, child_reaper);
}
