/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Detects paths that are modified during a syscall (TOCTOU). Paths are read from user memory at
 * syscall exit, after the kernel has made its own copy, so a process could spoof the recorded path.
 * These programs save the paths at syscall entry, and a mismatch at exit is recorded as a separate
 * event.
 */
#include "entry.h"

static __always_inline struct span append_path_arg(struct scratch *scratch, s8 position)
{
	return position < 0 ? to_span(0) : to_span(append_user_str(syscall_arg(scratch, position)));
}

/* Saves the syscall's paths in `entry_paths` for `compare_paths`. */
static __always_inline void save_paths(struct scratch *scratch, const struct call_plan *plan)
{
	/*
	 * Position `entry` in the scratch buffer so that `strings` overlaps the tail. That way,
	 * appending to the tail fills `strings`.
	 */
	struct saved_paths *entry =
		(struct saved_paths *)&scratch->bytes[FIXED_BYTES_MAX - SAVED_PATHS_HEADER_BYTES];
	u64 id = bpf_get_current_pid_tgid();
	s8 first = plan->first_path, second = plan->second_path;

	scratch->tail_bytes = 0;
	entry->addresses[0] = path_address(scratch, first);
	entry->addresses[1] = path_address(scratch, second);
	entry->paths[0] = append_path_arg(scratch, first);
	entry->paths[1] = append_path_arg(scratch, second);
	bpf_map_update_elem(&entry_paths, &id, entry, BPF_ANY);
}

static __always_inline int handle_sys_enter(struct pt_regs *regs)
{
	u32 nr = syscall_nr(regs);
	struct call_row *row = bpf_map_lookup_elem(&calls, &nr);
	struct scratch *scratch;

	if (!row || (!(row->plan.flags & PLAN_COMPARE_PATHS) && row->compat == COMPAT_NONE))
		return 0;
	scratch = get_scratch();
	if (!scratch || !in_scope())
		return 0;

	if (in_compat_syscall())
		row = decode_compat_syscall(row, &scratch->call, regs);
	else
		read_native_arguments(scratch->call.arguments, regs);

	if (row && row->plan.flags & PLAN_COMPARE_PATHS)
		save_paths(scratch, &row->plan);
	return 0;
}

DEFINE_STANDBYS(on_sys_enter, sys_enter)

SEC("tp_btf/sys_enter")
int BPF_PROG(on_sys_enter, struct pt_regs *regs)
{
	claim_event(TRACEPOINT_SYSCALL);
	WITHOUT_PREEMPTION(handle_sys_enter(regs));
	FORCE_TASK_STACK(ctx, on_sys_enter_slot);
	return 0;
}

static __always_inline int handle_raw_sys_enter(u64 *ctx)
{
	struct pt_regs *regs = copy_pt_regs(ctx[0]);

	return regs ? handle_sys_enter(regs) : 0;
}

SEC("raw_tp/sys_enter")
int raw_sys_enter(u64 *ctx)
{
	WITHOUT_PREEMPTION(handle_raw_sys_enter(ctx));
	return 0;
}
