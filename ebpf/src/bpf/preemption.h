/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Protects the sensor against preemption.
 *
 * Since Linux 7.0 (7.2 for syscall tracepoints), a task can be preempted while it's running a
 * tracepoint program. This causes two problems.
 *
 * First, the next task on the CPU could overwrite the preempted task's partially built record.
 * Programs therefore disable preemption while using per-CPU buffers and counters.
 *
 * Second, the kernel skips a program on a CPU for as long as a preempted task is inside it.
 * Disabling preemption makes this rare, but the first and last instructions are still preemptible.
 * To cover the gap, most hooks have a main program followed by several small standby programs. A
 * standby tail-calls the main program unless that program has already run for this event, so an
 * event is only lost if the kernel skips every program on the hook. The agent counts these losses
 * (standby.rs).
 *
 * Enough busy tasks on one CPU can still tie up every program on a frequent tracepoint, so syscalls
 * and io_uring use the lossless hook (lossless.bpf.c) instead if the host allows it.
 */
#pragma once

#include "maps.h"
#include "program_slot.h"

/* Placeholder helpers that the loader replaces with kfuncs, like `rdonly_cast` in kernel.h. */
static void (*const preempt_disable)(void) = (void *)0x7ca57ca6;
static void (*const preempt_enable)(void) = (void *)0x7ca57ca7;
static void (*const local_irq_save)(unsigned long *flags) = (void *)0x7ca57ca8;
static void (*const local_irq_restore)(unsigned long *flags) = (void *)0x7ca57ca9;

/*
 * Since 6.15, the verifier tracks which functions can sleep and allows calls to non-sleeping
 * functions with preemption disabled. Older kernels disable preemption themselves.
 */
#define CAN_DISABLE_PREEMPTION bpf_core_field_exists(struct bpf_subprog_info, might_sleep)

/*
 * Re-enables preemption without triggering a context switch inside the program. The kernel can't
 * reschedule while interrupts are disabled, and it checks for a pending reschedule again after the
 * program returns.
 */
static __always_inline void preempt_enable_no_resched(void)
{
	unsigned long flags;

	local_irq_save(&flags);
	preempt_enable();
	local_irq_restore(&flags);
}

#define WITHOUT_PREEMPTION(statement)                \
	do {                                         \
		if (CAN_DISABLE_PREEMPTION)          \
			preempt_disable();           \
		statement;                           \
		if (CAN_DISABLE_PREEMPTION)          \
			preempt_enable_no_resched(); \
	} while (0)

/* Tracepoint kinds, used as flags in `config_preemptible`. */
#define TRACEPOINT_ORDINARY 1
#define TRACEPOINT_SYSCALL 2

/*
 * The tracepoint kinds that this kernel can preempt in at least one preemption mode. Standbys can
 * be attached to them at any time.
 */
const volatile u32 config_preemptible = 0;

#ifdef DIRECT_READS

#define STANDBYS 3

/* Set in a thread's `turns` entry while a standby tail-calls the main program. */
#define TURN_RERUN 0x80

/* The kernel has at most 2^22 thread IDs. */
#define TURN_ROWS (1 << 16)
#define TURNS_PER_ROW (1 << 6)

/*
 * Tracks each thread's progress through a hook's programs. An entry holds the number of standbys
 * still to run for the current event, or 0 between events. Consecutive thread IDs map to different
 * rows to reduce false sharing. The loader shrinks this map on kernels that don't need standbys.
 */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, TURN_ROWS);
	__type(key, u32);
	__type(value, u8[TURNS_PER_ROW]);
} turns SEC(".maps");

static __always_inline u8 *current_turn(void)
{
	u32 tid = bpf_get_current_task_btf()->pid, row = tid % TURN_ROWS;
	u8 *row_turns = bpf_map_lookup_elem(&turns, &row);

	return row_turns ? &row_turns[tid / TURN_ROWS % TURNS_PER_ROW] : NULL;
}

/* Marks the event as handled by the main program, so that the remaining standbys skip it. */
static __always_inline void claim_event(u32 tracepoint_kind)
{
	u8 *turn = config_preemptible & tracepoint_kind ? current_turn() : NULL;
	struct class_counters *counter;
	u32 zero = 0;

	if (!turn)
		return;
	if (!(*turn & TURN_RERUN)) {
		*turn = STANDBYS;
		return;
	}

	*turn &= ~TURN_RERUN;
	counter = bpf_map_lookup_elem(&counters, &zero);
	if (counter)
		__sync_fetch_and_add(&counter->reruns, 1);
}

/* Tail-calls the main program in `slot` unless an earlier program handled this event. */
static __always_inline int run_standby(void *ctx, void *slot, u8 remaining)
{
	u8 *turn = current_turn();

	if (!turn)
		return 0;
	if (*turn > remaining) {
		*turn = remaining;
		return 0;
	}

	*turn = remaining | TURN_RERUN;
	bpf_tail_call(ctx, slot, 0);
	return 0;
}

#define STANDBY(program, tracepoint, number)                                 \
	SEC("tp_btf/" #tracepoint)                                           \
	int program##_##number(void *ctx)                                    \
	{                                                                    \
		return run_standby(ctx, &program##_slot, STANDBYS - number); \
	}

/* Defines a main program's standbys and the `<program>_slot` map that they call it through. */
#define DEFINE_STANDBYS(program, tracepoint) \
	PROGRAM_SLOT(program##_slot);        \
	STANDBY(program, tracepoint, 1)      \
	STANDBY(program, tracepoint, 2)      \
	STANDBY(program, tracepoint, 3)

#else
/* Only the DIRECT_READS build has standbys. Every kernel that needs them uses that build. */
#define claim_event(tracepoint_kind)
#define DEFINE_STANDBYS(program, tracepoint)
#endif

/*
 * The body of a main program on an ordinary (non-syscall) tracepoint. `statement` records the
 * event.
 */
#define RUN_WITH_STANDBYS(program, statement)          \
	({                                             \
		claim_event(TRACEPOINT_ORDINARY);      \
		WITHOUT_PREEMPTION(statement);         \
		FORCE_TASK_STACK(ctx, program##_slot); \
		0;                                     \
	})
