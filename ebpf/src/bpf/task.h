/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Task identity: credentials, node-level and namespaced IDs, terminal and cgroup. */
#pragma once

#include "file_object.h"

static __always_inline void fill_pids(struct task_identity *out, struct task_struct *task)
{
	struct pid *pid = BPF_CORE_READ(task, thread_pid);
	struct pid *leader = BPF_CORE_READ(task, group_leader, thread_pid);
	struct pid *pgrp = BPF_CORE_READ(task, signal, pids[PIDTYPE_PGID]);
	struct pid *session = BPF_CORE_READ(task, signal, pids[PIDTYPE_SID]);
	u32 level = BPF_CORE_READ(pid, level);
	struct pid_namespace *pid_ns = pid_ns_at_level(pid, level);

	out->virtual_tid = pid_at_level(pid, level);
	out->virtual_pid = pid_at_level(leader, level);
	out->group_id = pid_in_node(pgrp);
	out->virtual_group_id = pid_at_level(pgrp, level);
	out->session_id = pid_at_level(session, level);
	out->pid_namespace = BPF_CORE_READ(pid_ns, ns.inum);
	out->pid_namespace_started_boot_ns = BPF_CORE_READ(pid_ns, child_reaper, start_boottime);
}

static __always_inline void fill_credentials(struct task_identity *out, const struct cred *cred)
{
	out->uid = BPF_CORE_READ(cred, euid.val);
	out->gid = BPF_CORE_READ(cred, egid.val);
	read_kernel(&out->cap_permitted, 8, &cred->cap_permitted);
	read_kernel(&out->cap_effective, 8, &cred->cap_effective);
	read_kernel(&out->cap_inheritable, 8, &cred->cap_inheritable);
	out->user_namespace = BPF_CORE_READ(cred, user_ns, ns.inum);
}

static __always_inline u32 task_tty(struct task_struct *task)
{
	struct tty_struct *tty = BPF_CORE_READ(task, signal, tty);
	struct tty_driver *driver = BPF_CORE_READ(tty, driver);

	if (!tty || !driver)
		return 0;
	u32 minor = BPF_CORE_READ(driver, minor_start) + BPF_CORE_READ(tty, index);

	return encode_dev((u32)BPF_CORE_READ(driver, major) << 20 | (minor & 0xfffff));
}

static __always_inline void fill_task(struct task_identity *out, struct task_struct *task)
{
	struct task_struct *parent = BPF_CORE_READ(task, real_parent);

	fill_pids(out, task);
	fill_credentials(out, BPF_CORE_READ(task, cred));
	out->parent_pid = task_pid(parent);
	out->parent_started_boot_ns = BPF_CORE_READ(parent, group_leader, start_boottime);
	out->tty = task_tty(task);
	out->login_uid = task_loginuid(task);
	out->mount_namespace = BPF_CORE_READ(task, nsproxy, mnt_ns, ns.inum);
	out->net_namespace = BPF_CORE_READ(task, nsproxy, net_ns, ns.inum);
	out->cgroup = to_span(append_cgroup(select_cgroup((u64)task)));
	BPF_CORE_READ_INTO(&out->name, task, comm);
	out->present = 1;
}
