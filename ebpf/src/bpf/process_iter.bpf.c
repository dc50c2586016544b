/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Iterator over all running processes. The agent compares its process table with the list.
 *
 * This is a separate object without maps, because it runs on request and not on events.
 */
#include "overlayfs.h"
#include "pids.h"
#include "records.h"

#define PF_KTHREAD 0x00200000

static __always_inline u32 layer_of(struct inode *inode)
{
	struct layers layers = {};

	if (BPF_CORE_READ(inode, i_sb, s_magic) != OVERLAYFS_MAGIC)
		return 0;
	read_layers(&layers, inode);
	return layer_flag(&layers);
}

/* Lists the running processes: writes one record for the main thread of each user process. */
SEC("iter/task")
int process_iter(struct bpf_iter__task *context)
{
	struct task_struct *task = context->task;
	struct running_process process = {};
	struct inode *inode;

	/*
	 * The kernel calls the program once more at the end, without a task. Threads other than the
	 * main one, and kernel threads, are skipped.
	 */
	if (!task || task->pid != task->tgid || task->flags & PF_KTHREAD)
		return 0;
	/*
	 * The thread group leader may exit before other threads. If no thread is alive, the process
	 * is a zombie.
	 */
	if (!BPF_CORE_READ(task, signal, live.counter))
		return 0;

	process.pid = pid_of(task);
	process.started_boot_ns = task->start_boottime;
	process.parent_pid = pid_of(BPF_CORE_READ(task, real_parent));
	inode = BPF_CORE_READ(task, mm, exe_file, f_inode);
	if (inode) {
		process.exe_inode = BPF_CORE_READ(inode, i_ino);
		process.exe_layer = layer_of(inode);
	}

	bpf_seq_write(context->meta->seq, &process, sizeof(process));
	return 0;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
