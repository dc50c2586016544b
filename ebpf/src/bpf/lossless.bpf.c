/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * The lossless hook, which replaces the `sys_exit` and io_uring tracepoint programs on kernels that
 * can preempt and skip them (see preemption.h).
 *
 * While a tracepoint has a perf event with a program, the kernel disables preemption and calls
 * `perf_trace_run_bpf_submit`. That function skips the perf event's own program whenever a task on
 * the CPU was preempted in a BPF map syscall. An fentry program on the function runs before that
 * check, so it does the work, and the perf event's program is empty.
 */
#ifdef DIRECT_READS

/* Trace event IDs from tracefs. No event has ID 0. */
const volatile u32 config_sys_exit_event = 0;
const volatile u32 config_ring_submit_event = 0;
const volatile u32 config_ring_complete_event = 0;

/* Counts bpf(2) calls. Reading the count is one, so two equal readings mean the hook is dead. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, u32);
	__type(value, u64);
} bpf_syscalls SEC(".maps");

/*
 * Like `self_protection`, but holds `on_perf_call`, because a tail call can only reach a program of
 * the same type.
 */
PROGRAM_SLOT(perf_self_protection);

static __always_inline void count_bpf_syscall(void)
{
	u32 zero = 0;
	u64 *count = bpf_map_lookup_elem(&bpf_syscalls, &zero);

	if (count)
		__sync_fetch_and_add(count, 1);
}

static __always_inline int handle_sys_exit_event(void *ctx, struct trace_event_raw_sys_exit *event)
{
	struct pt_regs *regs = current_pt_regs();
	u32 nr = syscall_nr(regs);
	struct call_row *row = lookup_syscall(nr);
	bool opened_outside_proc = row && record_syscall(regs, nr, BPF_CORE_READ(event, ret), row);
	enum watched_syscall syscall = classify_syscall(nr);

	if (!needs_tamper_check(syscall, opened_outside_proc))
		return 0;

	if (syscall == SYSCALL_BPF)
		count_bpf_syscall();
	bpf_tail_call(ctx, &perf_self_protection, 0);
	return 0;
}

static __always_inline int handle_submit_event(struct trace_event_raw_io_uring_submit_req *event)
{
	return submit_request(BPF_CORE_READ(event, req));
}

static __always_inline int handle_complete_event(struct trace_event_raw_io_uring_complete *event)
{
	struct io_kiocb *request = BPF_CORE_READ(event, req);

	/* The event's copy of the result comes from the completion queue, which the process can
	 * edit. */
	if (request)
		return complete_request((u64)request, BPF_CORE_READ(request, cqe.res),
					COMPLETION_FINAL);
	/* The intermediate results of a multishot request don't have a request pointer. */
	return complete_request_by_id((u64)BPF_CORE_READ(event, ctx),
				      BPF_CORE_READ(event, user_data), BPF_CORE_READ(event, res));
}

/* Also runs for other tools' perf events, possibly in an interrupt, and ignores them. */
SEC("fentry/perf_trace_run_bpf_submit")
int BPF_PROG(on_perf_event, void *event, int size, int context, struct trace_event_call *call)
{
	u32 id = call->event.type;

	if (id == config_sys_exit_event)
		handle_sys_exit_event(ctx, event);
	else if (config_ring_submit_event && id == config_ring_submit_event)
		handle_submit_event(event);
	else if (config_ring_complete_event && id == config_ring_complete_event)
		handle_complete_event(event);
	return 0;
}

/* Returning 0 would hide the event from tools like `perf trace`. */
SEC("tracepoint")
int pass_to_perf(void *ctx)
{
	return 1;
}

#endif
