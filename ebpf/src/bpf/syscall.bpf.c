/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Runs on every syscall exit, when the saved registers still hold the arguments. For a syscall that
 * isn't captured, the sensor bails out after the first map lookup.
 */
#include "descriptors.h"
#include "pending_connect.h"
#include "registers.h"
#include "value_filter.h"
#include "watched_syscalls.h"

#define F_DUPFD 0
#define F_DUPFD_CLOEXEC 1030
#define PR_SET_NAME 15
#define PR_SET_CHILD_SUBREAPER 36

/*
 * Replaces socketcall's two arguments with the underlying call's, and returns the index of that
 * call's row, or COMPAT_NONE if it isn't captured.
 */
static __always_inline u16 unpack_socketcall(u64 *arguments)
{
	u32 op = arguments[0], raw[6] = {};
	u16 *native = bpf_map_lookup_elem(&socketcalls, &op);

	if (!native || *native == COMPAT_NONE)
		return COMPAT_NONE;
	/*
	 * The read fails if the argument array ends just before an unmapped page, so retry with
	 * fewer words.
	 */
	if (bpf_probe_read_user(raw, sizeof(raw), (void *)arguments[1]))
		bpf_probe_read_user(raw, 3 * sizeof(raw[0]), (void *)arguments[1]);
	for (int i = 0; i < 6; i++)
		arguments[i] = raw[i];
	return *native;
}

/* Returns whether the arguments pass the plan's `enum filter`. */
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
		return plan_flags & PLAN_MMSG ? record_mmsg() : record_network();
	case HANDLER_PATH:
		return record_path();
	case HANDLER_DUP:
		return record_dup();
	case HANDLER_SCALAR:
		return record_scalar();
	case HANDLER_LIBRARY:
		return record_library();
	default:
		return 0;
	}
}

/* Reads a 32-bit syscall's arguments and returns its row. */
static __always_inline struct call_row *decode_compat_syscall(struct call_row *row,
							      struct call *call,
							      struct pt_regs *regs)
{
	u32 native = row->compat;

	read_compat_arguments(call->arguments, regs);
	call->header_flags = HEADER_COMPAT;
	if (native == COMPAT_SOCKETCALL) {
		call->header_flags |= HEADER_SOCKETCALL;
		native = unpack_socketcall(call->arguments);
	}
	return bpf_map_lookup_elem(&calls, &native);
}

/* Returns a syscall's row in `calls`, or NULL if the syscall isn't captured. */
static __always_inline struct call_row *lookup_syscall(u32 nr)
{
	struct call_row *row = bpf_map_lookup_elem(&calls, &nr);

	/* `row->plan` only covers the native syscall. 32-bit syscalls use `row->compat`. */
	if (!row || (!row->plan.handler && (row->compat == COMPAT_NONE || !in_compat_syscall())))
		return NULL;
	return row;
}

/*
 * Records a completed syscall unless it's filtered out. Returns true if the syscall is known to
 * have opened a file outside /proc.
 */
static __always_inline bool record_syscall(struct pt_regs *regs, u32 nr, long result,
					   struct call_row *row)
{
	struct scratch *scratch;

	scratch = get_scratch();
	if (!scratch || !in_scope())
		return false;

	if (in_compat_syscall()) {
		row = decode_compat_syscall(row, &scratch->call, regs);
	} else {
		read_native_arguments(scratch->call.arguments, regs);
		/* x32-specific syscalls use the 32-bit struct layouts. */
		scratch->call.header_flags = nr >= NR_X32_BASE ? HEADER_COMPAT : 0;
	}
	if (!row || !row->plan.handler)
		return false;

	/* Map values are 8-byte aligned, which the plan's type alone doesn't tell the compiler. */
	__builtin_memcpy(&scratch->call.plan, __builtin_assume_aligned(row, 8), sizeof(row->plan));
	scratch->call.result = result;
	scratch->call.connecting_sock = row->plan.flags & PLAN_CONNECTS ? take_connecting_sock()
									: 0;
	/* With the kernel's socket, nothing depends on the arguments. */
	if (scratch->call.connecting_sock)
		scratch->call.header_flags &= ~HEADER_SOCKETCALL;

	/*
	 * The plan's fixed argument filter always applies. The value filter, which is derived from
	 * the rules, is skipped if the call replaced a standard stream and a rule depends on the
	 * standard streams.
	 */
	if (!passes_filter(&scratch->call) ||
	    (!redirects_stdio(scratch) && is_filtered_by_values(scratch)))
		return false;

	/* The call may have moved the process from a container into the host's namespaces. */
	if (scratch->call.plan.flags & PLAN_JOINS_HOST && result >= 0)
		mark_joined_host(current_pid());

	scratch->call.opened_outside_proc = false;
	run_handler(scratch->call.plan.handler, scratch->call.plan.flags);
	return scratch->call.opened_outside_proc;
}

/*
 * Returns whether the syscall could have accessed the agent. The handler's finding counts only for
 * a real open, because an attacker with root access could assign the handler to any syscall.
 */
static __always_inline bool needs_tamper_check(enum watched_syscall syscall,
					       bool opened_outside_proc)
{
	return syscall != SYSCALL_OTHER && !(syscall == SYSCALL_OPEN && opened_outside_proc);
}

/*
 * Holds `on_call` from self_protection.bpf.c when self-protection is enabled. A tail call is nearly
 * free, whereas attaching a second program to this tracepoint would more than double the
 * per-syscall overhead.
 */
PROGRAM_SLOT(self_protection);

DEFINE_STANDBYS(on_sys_exit, sys_exit)

SEC("tp_btf/sys_exit")
int BPF_PROG(on_sys_exit, struct pt_regs *regs, long result)
{
	u32 nr = syscall_nr(regs);
	struct call_row *row = lookup_syscall(nr);
	bool opened_outside_proc = false;

	claim_event(TRACEPOINT_SYSCALL);
	if (row)
		WITHOUT_PREEMPTION(opened_outside_proc = record_syscall(regs, nr, result, row));
	if (needs_tamper_check(classify_syscall(nr), opened_outside_proc))
		bpf_tail_call(ctx, &self_protection, 0);
	return 0;
}

static __always_inline int record_raw_syscall(u64 *ctx)
{
	struct pt_regs *regs = copy_pt_regs(ctx[0]);
	struct call_row *row = regs ? lookup_syscall(syscall_nr(regs)) : NULL;

	return row ? record_syscall(regs, syscall_nr(regs), ctx[1], row) : 0;
}

SEC("raw_tp/sys_exit")
int raw_sys_exit(u64 *ctx)
{
	WITHOUT_PREEMPTION(record_raw_syscall(ctx));
	return 0;
}
