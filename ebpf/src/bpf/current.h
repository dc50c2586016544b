/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* The current task and its open files. */
#pragma once

#include "pids.h"

/*
 * Since 5.11, the current task is available as a BTF-typed pointer, so its fields can be read with
 * plain loads instead of helper calls.
 */
#ifdef DIRECT_READS
#define HAS_TASK_BTF true
#else
#define HAS_TASK_BTF bpf_core_enum_value_exists(enum bpf_func_id, BPF_FUNC_get_current_task_btf)
#endif

static __always_inline struct task_struct *current_task(void)
{
	return (struct task_struct *)bpf_get_current_task();
}

/* Returns the current PID, or 0 if the process is outside the node. */
static __always_inline u32 current_pid(void)
{
	if (NODE_IS_NESTED)
		return task_pid(current_task());
	if (HAS_TASK_BTF)
		return bpf_get_current_task_btf()->tgid;
	return bpf_get_current_pid_tgid() >> 32;
}

static __always_inline u64 current_started_boot_ns(void)
{
	if (HAS_TASK_BTF)
		return bpf_get_current_task_btf()->group_leader->start_boottime;
	return BPF_CORE_READ(current_task(), group_leader, start_boottime);
}

static __always_inline u32 current_tid(void)
{
	return NODE_IS_NESTED ? task_tid(current_task()) : (u32)bpf_get_current_pid_tgid();
}

/* Returns the login UID, or -1 if it's unset or the kernel was built without audit support. */
static __always_inline u32 task_loginuid(struct task_struct *task)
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

/* Looks up `fd` in the current task's file descriptor table. */
static __always_inline struct file *fd_to_file(s32 fd)
{
	struct file **files, *file = NULL;
	struct fdtable *fdt;
	u32 max_fds;

	if (fd < 0)
		return NULL;

	if (HAS_TASK_BTF) {
		fdt = bpf_get_current_task_btf()->files->fdt;
		max_fds = fdt->max_fds;
		files = fdt->fd;
	} else {
		fdt = BPF_CORE_READ(current_task(), files, fdt);
		max_fds = BPF_CORE_READ(fdt, max_fds);
		files = BPF_CORE_READ(fdt, fd);
	}

	if ((u32)fd >= max_fds)
		return NULL;
	read_kernel(&file, sizeof(file), &files[fd]);
	return file;
}
