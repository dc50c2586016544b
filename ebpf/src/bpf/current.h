/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* The current task and its open files. */
#pragma once

#include "pids.h"

/*
 * Since 5.11 the kernel provides the current task with its type, so that members are plain loads
 * instead of helper calls.
 */
#ifdef DIRECT_READS
#define TASK_IS_TYPED true
#else
#define TASK_IS_TYPED bpf_core_enum_value_exists(enum bpf_func_id, BPF_FUNC_get_current_task_btf)
#endif

static __always_inline struct task_struct *current_task(void)
{
	return (struct task_struct *)bpf_get_current_task();
}

/* Returns the ID of the current process, or 0 if that process is outside of the node. */
static __always_inline u32 current_pid(void)
{
	if (NODE_IS_NESTED)
		return pid_of(current_task());
	if (TASK_IS_TYPED)
		return bpf_get_current_task_btf()->tgid;
	return bpf_get_current_pid_tgid() >> 32;
}

static __always_inline u32 current_tid(void)
{
	return NODE_IS_NESTED ? tid_of(current_task()) : (u32)bpf_get_current_pid_tgid();
}

/* Returns the user who has logged in, or -1 if there is none or the kernel has no auditing. */
static __always_inline u32 login_uid_of(struct task_struct *task)
{
	struct task_struct___separate_audit *with_audit = (void *)task;

	if (bpf_core_field_exists(task->loginuid))
		return BPF_CORE_READ(task, loginuid.val);
	if (bpf_core_field_exists(with_audit->audit) &&
	    bpf_core_field_exists(struct audit_task_info, loginuid) &&
	    BPF_CORE_READ(with_audit, audit))
		return BPF_CORE_READ(with_audit, audit, loginuid.val);
	return -1;
}

/* Returns the open file of a descriptor of the current task. */
static __always_inline struct file *file_of_fd(s32 fd)
{
	struct file **files, *file = NULL;
	struct fdtable *table;
	u32 files_max;

	if (fd < 0)
		return NULL;

	if (TASK_IS_TYPED) {
		table = bpf_get_current_task_btf()->files->fdt;
		files_max = table->max_fds;
		files = table->fd;
	} else {
		table = BPF_CORE_READ(current_task(), files, fdt);
		files_max = BPF_CORE_READ(table, max_fds);
		files = BPF_CORE_READ(table, fd);
	}

	if ((u32)fd >= files_max)
		return NULL;
	read_kernel(&file, sizeof(file), &files[fd]);
	return file;
}
