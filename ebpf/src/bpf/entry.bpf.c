/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Detects paths that a program changes during a system call. A record reads the path from user
 * memory at the end of the call, but the kernel has copied it earlier, so a program could falsify
 * the record. This file therefore stores the paths at the start of the call. A path that differs at
 * the end is recorded as an event of its own.
 */
#include "entry.h"

static __always_inline struct span append_entered(struct scratch *scratch, s8 position)
{
	return position < 0 ? span_of(0)
			    : span_of(append_user_text(argument_of(scratch, position)));
}

/* Copies the paths of the call into `entered_calls`, so that `compare_paths` finds them later. */
static __always_inline void keep_paths(struct scratch *scratch, const struct call_plan *plan)
{
	/*
	 * `entered` is placed in the scratch buffer so that its member `texts` coincides with the
	 * tail. The functions that append to the tail then fill `texts`.
	 */
	struct entered *entered =
		(struct entered *)&scratch->bytes[FIXED_BYTES_MAX - ENTERED_HEAD_BYTES];
	u64 id = bpf_get_current_pid_tgid();
	s8 first = plan->first_path, second = plan->second_path;

	scratch->tail_bytes = 0;
	entered->addresses[0] = address_of_path(scratch, first);
	entered->addresses[1] = address_of_path(scratch, second);
	entered->paths[0] = append_entered(scratch, first);
	entered->paths[1] = append_entered(scratch, second);
	bpf_map_update_elem(&entered_calls, &id, entered, BPF_ANY);
}

static __always_inline int record_entry(struct pt_regs *regs)
{
	u32 number = call_number(regs);
	struct call_row *row = bpf_map_lookup_elem(&calls, &number);
	struct scratch *scratch;

	if (!row || (!(row->plan.flags & PLAN_COMPARED) && row->compat == COMPAT_NONE))
		return 0;
	scratch = scratch_of_cpu();
	if (!scratch || !in_scope())
		return 0;

	if (is_compat())
		row = compat_row(row, &scratch->call, regs);
	else
		read_native_arguments(scratch->call.arguments, regs);

	if (row && row->plan.flags & PLAN_COMPARED)
		keep_paths(scratch, &row->plan);
	return 0;
}

STANDBYS_OF(on_sys_enter, sys_enter)

SEC("tp_btf/sys_enter")
int BPF_PROG(on_sys_enter, struct pt_regs *regs)
{
	take_turn(TRACEPOINT_SYSCALL);
	WITHOUT_PREEMPTION(record_entry(regs));
	USE_STACK_OF_TASK(ctx, on_sys_enter_slot);
	return 0;
}

static __always_inline int record_raw_entry(u64 *ctx)
{
	struct pt_regs *regs = copied_registers(ctx[0]);

	return regs ? record_entry(regs) : 0;
}

SEC("raw_tp/sys_enter")
int raw_sys_enter(u64 *ctx)
{
	WITHOUT_PREEMPTION(record_raw_entry(ctx));
	return 0;
}
