/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Since Linux 7.0, the kernel can preempt a task while it runs one of these programs. For the
 * tracepoints of system calls, that has been so since 7.2. This causes two problems.
 *
 * The next task on the CPU would overwrite the record that the preempted task is building. So a
 * program disables preemption while it uses the buffers and counters of its CPU.
 *
 * The kernel also skips a program on a CPU as long as a preempted task is inside that program.
 * Disabling preemption makes this rare, but the first and last instructions remain preemptible. So
 * each hook has STANDBYS small programs after its main one. A standby runs the main program by a
 * tail call, unless that has already happened for this event. An event is lost only while the
 * kernel skips all programs of its hook. The agent counts these losses (standby.rs).
 *
 * Many busy tasks on one CPU can still occupy all programs on `sys_exit`. So that hook has a better
 * main program if the agent may use perf events: `perf_sys_exit` in syscall.bpf.c.
 */
#pragma once

#include "maps.h"
#include "program_slot.h"

/* The loader replaces these made-up helpers by kernel functions, like `rdonly_cast` in kernel.h. */
static void (*const disable_preemption)(void) = (void *)0x7ca57ca6;
static void (*const enable_preemption)(void) = (void *)0x7ca57ca7;
static void (*const disable_interrupts)(unsigned long *flags) = (void *)0x7ca57ca8;
static void (*const restore_interrupts)(unsigned long *flags) = (void *)0x7ca57ca9;

/*
 * Since 6.15, the verifier knows which functions can sleep, and lets a program call the others
 * while preemption is disabled. Older kernels disable preemption themselves.
 */
#define CAN_DISABLE_PREEMPTION bpf_core_field_exists(struct bpf_subprog_info, might_sleep)

/*
 * Enables preemption, but does not yet give the CPU to a task that has been waiting for it. The
 * kernel would otherwise switch tasks right here, inside the program. It cannot switch while
 * interrupts are disabled, and it looks for a waiting task again after the program has returned.
 */
static __always_inline void enable_preemption_without_switch(void)
{
	unsigned long flags;

	disable_interrupts(&flags);
	enable_preemption();
	restore_interrupts(&flags);
}

#define WITHOUT_PREEMPTION(statement)                       \
	do {                                                \
		if (CAN_DISABLE_PREEMPTION)                 \
			disable_preemption();               \
		statement;                                  \
		if (CAN_DISABLE_PREEMPTION)                 \
			enable_preemption_without_switch(); \
	} while (0)

/* The two kinds of tracepoints, as bits of `config_preemptible`. */
#define TRACEPOINT_ORDINARY 1
#define TRACEPOINT_SYSCALL 2

/* The kinds of tracepoints whose programs this kernel can preempt, and which so have standbys. */
const volatile u32 config_preemptible = 0;

#ifdef DIRECT_READS

#define STANDBYS 3

/* Set in the turn of a thread while a standby passes the event to the main program. */
#define TURN_RERUN 0x80

/* The kernel has at most 2^22 thread IDs. */
#define TURN_ROWS (1 << 16)
#define TURNS_PER_ROW (1 << 6)

/*
 * The turn of each thread: how many programs of the current hook still follow the one that has run
 * last. It is 0 between events. Consecutive thread IDs are in different rows, so that busy threads
 * rarely share a cache line. The loader shrinks this map on kernels that need no standbys.
 */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, TURN_ROWS);
	__type(key, u32);
	__type(value, u8[TURNS_PER_ROW]);
} turns SEC(".maps");

static __always_inline u8 *turn_of_thread(void)
{
	u32 tid = bpf_get_current_task_btf()->pid, row = tid % TURN_ROWS;
	u8 *turns_of_row = bpf_map_lookup_elem(&turns, &row);

	return turns_of_row ? &turns_of_row[tid / TURN_ROWS % TURNS_PER_ROW] : NULL;
}

/* Tells the following standbys that the main program has got the event. */
static __always_inline void take_turn(u32 tracepoint_kind)
{
	u8 *turn = config_preemptible & tracepoint_kind ? turn_of_thread() : NULL;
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

/* Runs the main program in `slot` if no earlier program of the hook has run for this event. */
static __always_inline int stand_by(void *ctx, void *slot, u8 following)
{
	u8 *turn = turn_of_thread();

	if (!turn)
		return 0;
	if (*turn > following) {
		*turn = following;
		return 0;
	}

	*turn = following | TURN_RERUN;
	bpf_tail_call(ctx, slot, 0);
	return 0;
}

#define STANDBY(program, tracepoint, number)                              \
	SEC("tp_btf/" #tracepoint)                                        \
	int program##_##number(void *ctx)                                 \
	{                                                                 \
		return stand_by(ctx, &program##_slot, STANDBYS - number); \
	}

/* Defines the standbys of a main program, and the map PROGRAM_slot through which they call it. */
#define STANDBYS_OF(program, tracepoint) \
	PROGRAM_SLOT(program##_slot);    \
	STANDBY(program, tracepoint, 1)  \
	STANDBY(program, tracepoint, 2)  \
	STANDBY(program, tracepoint, 3)

#else
/* Only the variant with direct reads has standbys. Every kernel that needs them supports it. */
#define take_turn(tracepoint_kind)
#define STANDBYS_OF(program, tracepoint)
#endif

/* The body of a main program on an ordinary tracepoint. `statement` records the event. */
#define RUN_WITH_STANDBYS(program, statement)           \
	({                                              \
		take_turn(TRACEPOINT_ORDINARY);         \
		WITHOUT_PREEMPTION(statement);          \
		USE_STACK_OF_TASK(ctx, program##_slot); \
		0;                                      \
	})
