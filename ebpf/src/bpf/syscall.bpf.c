/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Runs at the end of every system call. The first lookup decides whether the call is captured; the
 * rest runs only for captured calls. The saved registers still contain the arguments.
 */
#include "descriptors.h"
#include "pending_connect.h"
#include "registers.h"
#include "value_filter.h"

#define F_DUPFD 0
#define F_DUPFD_CLOEXEC 1030
#define PR_SET_NAME 15
#define PR_SET_CHILD_SUBREAPER 36

/*
 * Replaces the two arguments of socketcall with those of the multiplexed call. Returns its native
 * row.
 */
static __always_inline u16 unfold_socketcall(u64 *arguments)
{
	u32 which = arguments[0], raw[6] = {};
	u16 *native = bpf_map_lookup_elem(&socketcalls, &which);

	if (!native || *native == COMPAT_NONE)
		return COMPAT_NONE;
	/*
	 * The read fails if the argument array ends just before an unmapped page. Then retry with
	 * fewer words.
	 */
	if (bpf_probe_read_user(raw, sizeof(raw), (void *)arguments[1]))
		bpf_probe_read_user(raw, 3 * sizeof(raw[0]), (void *)arguments[1]);
	for (int i = 0; i < 6; i++)
		arguments[i] = raw[i];
	return *native;
}

/* Returns whether the arguments pass the `enum filter` of the plan. */
static __always_inline bool passes_filter(const struct call *call)
{
	u32 first = call->arguments[0], second = call->arguments[1];

	switch (call->plan.filter) {
	case FILTER_FCNTL_DUP:
		return second == F_DUPFD || second == F_DUPFD_CLOEXEC;
	case FILTER_PRCTL:
		return first == PR_SET_NAME || first == PR_SET_CHILD_SUBREAPER;
	default:
		return true;
	}
}

static __always_inline int run_handler(u8 handler, u8 plan_flags)
{
	switch (handler) {
	case HANDLER_FAILED_EXEC:
		return record_failed_exec();
	case HANDLER_OPEN:
		return record_open();
	case HANDLER_NETWORK:
		return plan_flags & PLAN_MANY ? record_messages() : record_network();
	case HANDLER_PATH:
		return record_path();
	case HANDLER_DUP:
		return record_dup();
	case HANDLER_SCALAR:
		return record_scalar();
	default:
		return 0;
	}
}

/* Returns the plan of a call from the 32-bit table. */
static __always_inline struct call_row *compat_row(struct call_row *row, struct call *call,
						   struct pt_regs *regs)
{
	u32 native = row->compat;

	read_compat_arguments(call->arguments, regs);
	call->header_flags = HEADER_COMPAT;
	if (native == COMPAT_SOCKETCALL)
		native = unfold_socketcall(call->arguments);
	return bpf_map_lookup_elem(&calls, &native);
}

/* Returns the row of a system call in `calls`, or NULL if the call is not captured. */
static __always_inline struct call_row *captured_row(u32 number)
{
	struct call_row *row = bpf_map_lookup_elem(&calls, &number);

	/*
	 * `row->plan` is for the native call with this number. A 32-bit call has another plan, to
	 * which `row->compat` leads.
	 */
	if (!row || (!row->plan.handler && (row->compat == COMPAT_NONE || !is_compat())))
		return NULL;
	return row;
}

/* Records a finished system call with this row, if the filters pass it. */
static __always_inline int record_call(struct pt_regs *regs, long result, struct call_row *row)
{
	u32 number = call_number(regs);
	struct scratch *scratch;

	scratch = scratch_of_cpu();
	if (!scratch || !in_scope())
		return 0;

	if (is_compat()) {
		row = compat_row(row, &scratch->call, regs);
	} else {
		read_native_arguments(scratch->call.arguments, regs);
		/* The calls that only the x32 ABI has use 32-bit structures. */
		scratch->call.header_flags = number >= X32_OWN_NUMBERS ? HEADER_COMPAT : 0;
	}
	if (!row || !row->plan.handler)
		return 0;

	/*
	 * The plan says how the call is filtered and recorded. For a call that connects,
	 * `connecting` is the socket, which was noted while the call was running.
	 */
	scratch->call.plan = row->plan;
	scratch->call.result = result;
	scratch->call.connecting = row->plan.flags & PLAN_CONNECTS ? take_connecting() : 0;

	/*
	 * The fixed filter of the call always applies. The filter that is derived from the rules
	 * does not apply to a call that has replaced a standard stream.
	 */
	if (!passes_filter(&scratch->call) ||
	    (!changes_streams(scratch) && is_filtered_by_values(scratch)))
		return 0;

	/* The call may have moved the process from a container into namespaces of the host. */
	if (scratch->call.plan.flags & PLAN_JOINS_HOST && result >= 0)
		mark_joined_host(current_pid());
	return run_handler(scratch->call.plan.handler, scratch->call.plan.flags);
}

/*
 * Contains the program `on_call` of self_protection.bpf.c while self-protection is enabled. A tail
 * call costs almost nothing, while attaching a second program to this tracepoint would more than
 * double the cost for each system call.
 */
PROGRAM_SLOT(self_protection);

STANDBYS_OF(on_sys_exit, sys_exit)

SEC("tp_btf/sys_exit")
int BPF_PROG(on_sys_exit, struct pt_regs *regs, long result)
{
	struct call_row *row = captured_row(call_number(regs));

	take_turn(TRACEPOINT_SYSCALL);
	if (row)
		WITHOUT_PREEMPTION(record_call(regs, result, row));
	bpf_tail_call(ctx, &self_protection, 0);
	return 0;
}

#ifdef DIRECT_READS

/* Like `self_protection`. A tail call can only reach a program of the same type. */
PROGRAM_SLOT(perf_self_protection);

/*
 * Takes the place of `on_sys_exit` on a kernel that can preempt that program, because the kernel
 * never preempts a program on a perf event. It skips this program only while a preempted task is
 * inside a system call on a BPF map, which needs privileges. For that case, the standbys of
 * `on_sys_exit` follow this program.
 */
SEC("tracepoint/raw_syscalls/sys_exit")
int perf_sys_exit(struct trace_event_raw_sys_exit *ctx)
{
	struct pt_regs *regs = user_registers();
	struct call_row *row = captured_row(call_number(regs));

	take_turn(TRACEPOINT_SYSCALL);
	if (row)
		record_call(regs, ctx->ret, row);
	bpf_tail_call(ctx, &perf_self_protection, 0);
	return PASS_TO_PERF;
}

#endif

static __always_inline int record_raw_call(u64 *ctx)
{
	struct pt_regs *regs = copied_registers(ctx[0]);
	struct call_row *row = regs ? captured_row(call_number(regs)) : NULL;

	return row ? record_call(regs, ctx[1], row) : 0;
}

SEC("raw_tp/sys_exit")
int raw_sys_exit(u64 *ctx)
{
	WITHOUT_PREEMPTION(record_raw_call(ctx));
	return 0;
}
