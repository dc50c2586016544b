/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Process and thread creation and exit. */
#include "accepted_connection.h"
#include "joined_host.h"
#include "registers.h"
#include "task.h"

/* Maximum number of ancestors to search for a subreaper. The agent reports deeper processes. */
#define ANCESTORS_MAX 128

static __always_inline bool starts_in_scope_cgroup(struct task_struct *child)
{
	return config_scope_cgroup &&
	       BPF_CORE_READ(child, cgroups, dfl_cgrp, kn, id) == config_scope_cgroup;
}

/* Adds a new process to `scope_tree`, or counts it as untracked if the map is full. */
static __always_inline void inherit_scope(u32 child_pid)
{
	u8 one = 1;
	u32 zero = 0;
	struct class_counters *counter;

	if (!config_scope_tree || !bpf_map_update_elem(&scope_tree, &child_pid, &one, BPF_ANY))
		return;
	counter = bpf_map_lookup_elem(&counters, &zero);
	if (counter)
		counter->untracked++;
}

/*
 * The fork family's syscall numbers. Records use the x86-64 numbers on every architecture.
 * NR_COMPAT_* numbers are for i386 and 32-bit Arm.
 */
#define NR_CLONE 56
#define NR_FORK 57
#define NR_VFORK 58
#define NR_CLONE3 435
#define NR_COMPAT_FORK 2
#define NR_COMPAT_CLONE 120
#define NR_COMPAT_VFORK 190
#define NR_ARM64_CLONE 220

/* Returns the x86-64 number for a fork-family syscall, or 0 for any other syscall. */
static __always_inline u16 canonical_fork_nr(u32 nr, bool compat)
{
	if (nr == NR_CLONE3)
		return NR_CLONE3;
	if (compat)
		return nr == NR_COMPAT_FORK    ? NR_FORK
		       : nr == NR_COMPAT_CLONE ? NR_CLONE
		       : nr == NR_COMPAT_VFORK ? NR_VFORK
					       : 0;
#if defined(__TARGET_ARCH_x86)
	return nr == NR_CLONE || nr == NR_FORK || nr == NR_VFORK ? nr : 0;
#else
	return nr == NR_ARM64_CLONE ? NR_CLONE : 0;
#endif
}

/*
 * Returns the number of the syscall that created a task that hasn't run yet, or 0 for a kernel
 * thread. The task's stack starts out with a copy of its creator's registers, which can be read
 * even on kernels that lack bpf_task_pt_regs.
 */
static __always_inline u32 creating_syscall_nr(struct task_struct *child)
{
#if defined(__TARGET_ARCH_x86)
	struct fork_frame *frame = (void *)BPF_CORE_READ(child, thread.sp);

	if (!bpf_core_field_exists(frame->regs))
		return 0;
	return BPF_CORE_READ(frame, regs.orig_ax) & ~X32_SYSCALL_BIT;
#else
	struct pt_regs *regs = (void *)BPF_CORE_READ(child, thread.cpu_context.sp);

	return BPF_CORE_READ(regs, syscallno);
#endif
}

static __always_inline void fill_fork_syscall(struct record_header *header,
					      struct task_struct *child)
{
	bool compat = in_compat_syscall();

	header->syscall = canonical_fork_nr(creating_syscall_nr(child), compat);
	if (header->syscall && compat)
		header->flags = HEADER_COMPAT;
}

#define CLONE_THREAD 0x10000
#define CLONE_UNTRACED 0x800000

/* Returns whether the kernel added a thread to the process, as it does for io_uring and vhost. */
static __always_inline bool is_kernel_worker(const struct fork_record *record)
{
	return !record->header.syscall && record->flags & CLONE_THREAD &&
	       record->flags & CLONE_UNTRACED;
}

/*
 * Records a new process or thread if its parent is in scope. Also records a child that is spawned
 * directly into the captured cgroup, unless the agent spawned it.
 */
static __always_inline int record_fork(u64 *ctx)
{
	struct scratch *scratch = get_scratch();
	struct fork_record *record;
	struct task_struct *child = NULL;

	/*
	 * The tracepoint arguments are (child, clone flags). Read the pointer through a helper so
	 * that the verifier treats it as a scalar, which can be passed to global functions.
	 */
	bpf_probe_read_kernel(&child, sizeof(child), &ctx[0]);
	if (!scratch || !(in_scope() || (is_other_process() && starts_in_scope_cgroup(child))))
		return 0;

	record = START_RECORD(fork_record, scratch);
	fill_header(&record->header, RECORD_FORK, CLASS_PROCESS, /* nr */ 0, /* result */ 0);
	fill_fork_syscall(&record->header, child);
	record->flags = ctx[1];
	if (is_kernel_worker(record))
		return 0;

	fill_task(&record->child, child);
	record->child_started_boot_ns = BPF_CORE_READ(child, group_leader, start_boottime);
	record->child_pid = task_pid(child);
	record->child_tid = task_tid(child);
	record->child_pid_level = BPF_CORE_READ(child, thread_pid, level);
	if (!(record->flags & CLONE_THREAD))
		record->connection = to_span(append_accepted_connection((u64)child));

	inherit_scope(record->child_pid);
	inherit_joined_host(child, record->child_pid);
	emit(sizeof(*record), CLASS_PROCESS);
	return 0;
}

/*
 * Unlike sched_process_fork, this tracepoint has the flags that the kernel acted on. The process
 * can change the flags in its memory or registers. Task creation can't fail after this point.
 */
DEFINE_STANDBYS(on_fork, task_newtask)

SEC("tp_btf/task_newtask")
int BPF_PROG(on_fork)
{
	return RUN_WITH_STANDBYS(on_fork, record_fork(ctx));
}

SEC("raw_tp/task_newtask")
int raw_fork(u64 *ctx)
{
	WITHOUT_PREEMPTION(record_fork(ctx));
	return 0;
}

/*
 * Returns the PID of the process that adopts the task's children: the nearest subreaper, or else
 * the PID namespace's init.
 */
__noinline int find_reaper_pid(u64 task_ptr)
{
	struct task_struct *task = (void *)task_ptr;
	struct pid *pid = BPF_CORE_READ(task, thread_pid);
	struct pid_namespace *pid_ns = pid_ns_at_level(pid, BPF_CORE_READ(pid, level));
	struct task_struct *init = BPF_CORE_READ(pid_ns, child_reaper);
	struct signal_struct *signal = BPF_CORE_READ(task, signal);

	if (!BPF_CORE_READ_BITFIELD_PROBED(signal, has_child_subreaper))
		return task_pid(init);

	for (int step = 0; step < ANCESTORS_MAX; step++) {
		task = BPF_CORE_READ(task, real_parent);
		if (!task || task == init)
			break;
		signal = BPF_CORE_READ(task, signal);
		if (BPF_CORE_READ_BITFIELD_PROBED(signal, is_child_subreaper))
			return task_pid(task);
	}
	return task_pid(init);
}

/*
 * Returns whether an exiting thread's process was recently in scope. Another thread can remove the
 * process from `scope_tree` before the current thread reaches the tracepoint.
 */
static __always_inline bool was_in_scope(struct task_struct *task, u32 pid)
{
	u64 *start_time = config_scope_tree ? bpf_map_lookup_elem(&scope_exited, &pid) : NULL;

	return start_time && *start_time == BPF_CORE_READ(task, group_leader, start_boottime);
}

/* Records the current thread's exit, and cleans up per-process state after the last thread. */
static __always_inline int record_exit(void)
{
	struct scratch *scratch = get_scratch();
	struct task_struct *task = current_task();
	struct exit_record *record;
	u32 pid = current_pid();

	if (!scratch || !(in_scope() || was_in_scope(task, pid)))
		return 0;

	record = START_RECORD(exit_record, scratch);
	fill_header(&record->header, RECORD_EXIT, CLASS_PROCESS, /* nr */ 0, /* result */ 0);
	record->code = BPF_CORE_READ(task, exit_code);
	record->reaper_pid = find_reaper_pid((u64)task);
	/*
	 * The kernel has just decremented the live thread count. If two threads exit concurrently,
	 * both may read zero.
	 */
	record->last_thread = BPF_CORE_READ(task, signal, live.counter) == 0;

	/* Move the process to `scope_exited` so that any straggling threads are recorded. */
	if (config_scope_tree && record->last_thread) {
		bpf_map_update_elem(&scope_exited, &pid, &record->header.started_boot_ns, BPF_ANY);
		bpf_map_delete_elem(&scope_tree, &pid);
	}

	if (record->last_thread)
		unmark_joined_host(pid);

	emit(sizeof(*record), CLASS_PROCESS);
	return 0;
}

DEFINE_STANDBYS(on_exit, sched_process_exit)

SEC("tp_btf/sched_process_exit")
int BPF_PROG(on_exit)
{
	return RUN_WITH_STANDBYS(on_exit, record_exit());
}

SEC("raw_tp/sched_process_exit")
int raw_exit(void *ctx)
{
	WITHOUT_PREEMPTION(record_exit());
	return 0;
}
