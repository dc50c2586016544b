/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Creation and exit of processes and threads. */
#include "syscall_state.h"
#include "registers.h"
#include "task.h"

/* Maximum number of ancestors that are searched for a subreaper. */
#define ANCESTORS_MAX 32

static __always_inline bool starts_in_scope_cgroup(struct task_struct *child)
{
	return config_scope_cgroup &&
	       BPF_CORE_READ(child, cgroups, dfl_cgrp, kn, id) == config_scope_cgroup;
}

/* Adds a new process to `scope_tree`, or counts it as untracked if the map is full. */
static __always_inline void inherit_scope(u32 child_pid)
{
	u8 yes = 1;
	u32 zero = 0;
	struct class_counters *counter;

	if (!config_scope_tree || !bpf_map_update_elem(&scope_tree, &child_pid, &yes, BPF_ANY))
		return;
	counter = bpf_map_lookup_elem(&counters, &zero);
	if (counter)
		counter->untracked++;
}

/*
 * Numbers of the system calls that create tasks. The names without a prefix are those of x86-64,
 * which records use on every architecture. COMPAT_ names are those of i386 and 32-bit Arm.
 */
#define CLONE 56
#define FORK 57
#define VFORK 58
#define CLONE3 435
#define COMPAT_FORK 2
#define COMPAT_CLONE 120
#define COMPAT_VFORK 190
#define ARM64_CLONE 220

/* Returns the x86-64 number of a call that creates a task, or 0 for any other call. */
static __always_inline u16 reported_fork(u32 number, bool compat)
{
	if (number == CLONE3)
		return CLONE3;
	if (compat)
		return number == COMPAT_FORK    ? FORK
		       : number == COMPAT_CLONE ? CLONE
		       : number == COMPAT_VFORK ? VFORK
						: 0;
#if defined(__TARGET_ARCH_x86)
	return number == CLONE || number == FORK || number == VFORK ? number : 0;
#else
	return number == ARM64_CLONE ? CLONE : 0;
#endif
}

/*
 * Stores the number of the call that creates the task. It stays 0 for kernel threads, and on
 * kernels before 5.15, which do not provide the registers.
 */
static __always_inline void fill_forking_call(struct record_header *header)
{
	struct pt_regs *regs;
	bool compat = is_compat();

	if (!bpf_core_enum_value_exists(enum bpf_func_id, BPF_FUNC_task_pt_regs))
		return;
	regs = (struct pt_regs *)bpf_task_pt_regs(bpf_get_current_task_btf());
	header->syscall = reported_fork(call_number(regs), compat);
	if (header->syscall && compat)
		header->flags = HEADER_COMPAT;
}

/*
 * Records a new process or thread if its parent is in scope. A child that starts directly in the
 * captured cgroup is recorded too, unless the agent itself has created it.
 */
static __always_inline int record_fork(u64 *ctx)
{
	struct scratch *scratch = scratch_of_cpu();
	struct fork_record *record;
	struct task_struct *child = NULL;

	/*
	 * Arguments are (parent, child). The pointer is read as bytes, because global functions
	 * accept only numbers.
	 */
	bpf_probe_read_kernel(&child, sizeof(child), &ctx[1]);
	if (!scratch || !(in_scope() || (is_other_process() && starts_in_scope_cgroup(child))))
		return 0;

	record = START_RECORD(fork_record, scratch);
	fill_header(&record->header, RECORD_FORK, CLASS_PROCESS, /* number */ 0, /* result */ 0);
	fill_forking_call(&record->header);
	fill_task(&record->child, child);
	record->child_started_boot_ns = BPF_CORE_READ(child, group_leader, start_boottime);
	record->child_pid = pid_of(child);
	record->child_tid = tid_of(child);

	/* The child inherits being captured, and having left a container for the host. */
	inherit_scope(record->child_pid);
	inherit_joined_host(child, record->child_pid);
	emit(sizeof(*record), CLASS_PROCESS);
	return 0;
}

STANDBYS_OF(on_fork, sched_process_fork)

SEC("tp_btf/sched_process_fork")
int BPF_PROG(on_fork)
{
	return RUN_WITH_STANDBYS(on_fork, record_fork(ctx));
}

SEC("raw_tp/sched_process_fork")
int raw_fork(u64 *ctx)
{
	WITHOUT_PREEMPTION(record_fork(ctx));
	return 0;
}

/*
 * Returns the process that adopts the children: the nearest subreaper, otherwise the init of the
 * PID namespace.
 */
__noinline int reaper_of(u64 task_address)
{
	struct task_struct *task = (void *)task_address;
	struct pid *pid = BPF_CORE_READ(task, thread_pid);
	struct pid_namespace *namespace = pid_namespace_of(pid, BPF_CORE_READ(pid, level));
	struct task_struct *init = BPF_CORE_READ(namespace, child_reaper);
	struct signal_struct *signal = BPF_CORE_READ(task, signal);

	if (!BPF_CORE_READ_BITFIELD_PROBED(signal, has_child_subreaper))
		return pid_of(init);

	for (int step = 0; step < ANCESTORS_MAX; step++) {
		task = BPF_CORE_READ(task, real_parent);
		if (!task || task == init)
			break;
		signal = BPF_CORE_READ(task, signal);
		if (BPF_CORE_READ_BITFIELD_PROBED(signal, is_child_subreaper))
			return pid_of(task);
	}
	return pid_of(init);
}

/*
 * Returns whether the process of an exiting thread was in scope until recently. Another thread may
 * have removed the process from `scope_tree` before this thread reaches the tracepoint.
 */
static __always_inline bool has_left_scope(struct task_struct *task, u32 pid)
{
	u64 *started = config_scope_tree ? bpf_map_lookup_elem(&scope_exited, &pid) : NULL;

	return started && *started == BPF_CORE_READ(task, group_leader, start_boottime);
}

/* Records the exit of the current thread, and forgets its process after the last thread. */
static __always_inline int record_exit(void)
{
	struct scratch *scratch = scratch_of_cpu();
	struct task_struct *task = current_task();
	struct exit_record *record;
	u32 pid = current_pid();

	if (!scratch || !(in_scope() || has_left_scope(task, pid)))
		return 0;

	record = START_RECORD(exit_record, scratch);
	fill_header(&record->header, RECORD_EXIT, CLASS_PROCESS, /* number */ 0, /* result */ 0);
	record->code = BPF_CORE_READ(task, exit_code);
	/* The reaper is the process that adopts the children. */
	record->reaper_pid = reaper_of((u64)task);
	/*
	 * The kernel has just decremented the number of live threads. If two threads exit at the
	 * same time, both may read zero.
	 */
	record->last_thread = BPF_CORE_READ(task, signal, live.counter) == 0;

	/*
	 * The process leaves the captured tree. `scope_exited` lets threads that reach this program
	 * later still be recorded.
	 */
	if (config_scope_tree && record->last_thread) {
		bpf_map_update_elem(&scope_exited, &pid, &record->header.started_boot_ns, BPF_ANY);
		bpf_map_delete_elem(&scope_tree, &pid);
	}

	/* A process that has left a container for the host has a mark, which ends with it. */
	if (record->last_thread)
		unmark_joined_host(pid);

	emit(sizeof(*record), CLASS_PROCESS);
	return 0;
}

STANDBYS_OF(on_exit, sched_process_exit)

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
