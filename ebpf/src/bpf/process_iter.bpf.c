/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Lists all running processes so that the agent can reconcile its process table.
 *
 * This is a separate object with no maps, because it runs on demand rather than on events.
 */
#include "overlayfs.h"
#include "pids.h"
#include "records.h"

#define PF_KTHREAD 0x00200000

static __always_inline u32 overlay_layer(struct inode *inode)
{
	struct ovl_layers layers = {};

	if (BPF_CORE_READ(inode, i_sb, s_magic) != OVERLAYFS_SUPER_MAGIC)
		return 0;
	ovl_read_layers(&layers, inode);
	return ovl_layer_flag(&layers);
}

/* Writes one record per user-space process. */
SEC("iter/task")
int process_iter(struct bpf_iter__task *ctx)
{
	struct task_struct *task = ctx->task;
	struct running_process process = {};
	struct inode *inode;

	/* The final call has a NULL task. Also skip non-leader threads and kernel threads. */
	if (!task || task->pid != task->tgid || task->flags & PF_KTHREAD)
		return 0;
	/*
	 * Skip zombies. Check the live thread count, because the thread group leader may exit
	 * before the other threads.
	 */
	if (!BPF_CORE_READ(task, signal, live.counter))
		return 0;

	process.pid = task_pid(task);
	process.started_boot_ns = task->start_boottime;
	process.parent_pid = task_pid(BPF_CORE_READ(task, real_parent));
	inode = BPF_CORE_READ(task, mm, exe_file, f_inode);
	if (inode) {
		process.exe_inode = BPF_CORE_READ(inode, i_ino);
		process.exe_flags = overlay_layer(inode);
		if (!BPF_CORE_READ(inode, i_nlink))
			process.exe_flags |= FILE_DELETED;
	}

	bpf_seq_write(ctx->meta->seq, &process, sizeof(process));
	return 0;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
