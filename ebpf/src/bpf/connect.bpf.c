/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Saves the socket for each TCP connect(2) as the kernel starts connecting it. */
#include "pending_connect.h"
#include "ring_buffer.h"

#define TCP_SYN_SENT 2

/*
 * Returns whether the current thread is in connect(2). An entry in `connecting` is only removed
 * when that syscall exits, so saving the socket for an io_uring request would leak the entry.
 * Kernels before 5.15 don't expose the registers, so on those kernels this returns false and the
 * socket is looked up by file descriptor instead.
 */
static __always_inline bool is_in_connect(void)
{
	struct call_row *row;
	u32 nr;

	if (!bpf_core_enum_value_exists(enum bpf_func_id, BPF_FUNC_task_pt_regs))
		return false;

	nr = syscall_nr((struct pt_regs *)bpf_task_pt_regs(bpf_get_current_task_btf()));
	row = bpf_map_lookup_elem(&calls, &nr);
	if (row && in_compat_syscall()) {
		nr = row->compat;
		row = bpf_map_lookup_elem(&calls, &nr);
	}
	return row && row->plan.flags & PLAN_CONNECTS;
}

static __always_inline int save_connecting_sock(u64 sock, int state)
{
	u64 id = bpf_get_current_pid_tgid();

	if (state == TCP_SYN_SENT && is_in_connect() && in_scope())
		bpf_map_update_elem(&connecting, &id, &sock, BPF_ANY);
	return 0;
}

SEC("tp_btf/inet_sock_set_state")
int BPF_PROG(on_socket_state, struct sock *sock, int old_state, int state)
{
	return save_connecting_sock((u64)sock, state);
}

SEC("raw_tp/inet_sock_set_state")
int raw_socket_state(u64 *ctx)
{
	return save_connecting_sock(ctx[0], ctx[2]);
}
