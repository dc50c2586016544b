/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Stores the socket of each connect(2) when the kernel starts to connect it. */
#include "pending_connect.h"
#include "ring_buffer.h"

#define TCP_SYN_SENT 2

/*
 * Returns whether the current thread is in connect(2). A socket may be stored only in that case,
 * because only the exit of that system call removes it from the map; an io_uring request would leak
 * it. Kernels before 5.15 do not provide the registers, so the socket is found by its descriptor
 * there.
 */
static __always_inline bool is_in_connect(void)
{
	struct call_row *row;
	u32 number;

	if (!bpf_core_enum_value_exists(enum bpf_func_id, BPF_FUNC_task_pt_regs))
		return false;

	number = call_number((struct pt_regs *)bpf_task_pt_regs(bpf_get_current_task_btf()));
	row = bpf_map_lookup_elem(&calls, &number);
	if (row && is_compat()) {
		number = row->compat;
		row = bpf_map_lookup_elem(&calls, &number);
	}
	return row && row->plan.flags & PLAN_CONNECTS;
}

static __always_inline int track_state(u64 sock, int state)
{
	u64 id = bpf_get_current_pid_tgid();

	if (state == TCP_SYN_SENT && is_in_connect() && in_scope())
		bpf_map_update_elem(&connecting, &id, &sock, BPF_ANY);
	return 0;
}

SEC("tp_btf/inet_sock_set_state")
int BPF_PROG(on_socket_state, struct sock *sock, int before, int state)
{
	return track_state((u64)sock, state);
}

SEC("raw_tp/inet_sock_set_state")
int raw_socket_state(u64 *ctx)
{
	return track_state(ctx[0], ctx[2]);
}
