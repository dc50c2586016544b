/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Follows TCP sockets from when the kernel starts connecting them until they're closed. */
#include "pending_connect.h"
#include "upload.h"

/* The socketcall(2) operation. */
#define SYS_CONNECT 3
/* Only x86 has socketcall(2). */
#define NR_CONNECT 42

/*
 * Returns whether the current thread is in connect(2). An entry in `connecting` is only removed
 * when that syscall exits, so saving the socket for an io_uring request would leak the entry.
 * Kernels before 5.15 don't expose the registers, so on those kernels this returns false and the
 * socket is looked up by file descriptor instead.
 */
static __always_inline bool is_in_connect(void)
{
	u64 arguments[6];
	struct call_row *row;
	u32 nr;

	if (!bpf_core_enum_value_exists(enum bpf_func_id, BPF_FUNC_task_pt_regs))
		return false;

	nr = syscall_nr((struct pt_regs *)bpf_task_pt_regs(bpf_get_current_task_btf()));
	row = bpf_map_lookup_elem(&calls, &nr);
	if (row && in_compat_syscall()) {
		nr = row->compat;
		if (nr == COMPAT_SOCKETCALL) {
			read_compat_arguments(arguments, current_pt_regs());
			nr = arguments[0] == SYS_CONNECT ? NR_CONNECT : COMPAT_NONE;
		}
		row = bpf_map_lookup_elem(&calls, &nr);
	}
	return row && row->plan.flags & PLAN_CONNECTS;
}

/*
 * Returns whether the call's descriptor is certain to refer to `sock` at syscall exit: no other
 * task shares the descriptor table, and none replaced the descriptor before it stopped sharing.
 */
static __always_inline bool has_stable_descriptor(struct sock *sock)
{
	u64 arguments[6];
	struct file *file;

	if (bpf_get_current_task_btf()->files->count.counter != 1 || in_compat_syscall())
		return false;
	read_native_arguments(arguments, current_pt_regs());
	file = fd_to_file(arguments[0]);
	return file && file == BPF_CORE_READ(sock, sk_socket, file);
}

/* Not inlined, so that the other state changes don't pay for saving registers. */
static __noinline int start_connecting(u64 sock)
{
	u64 id, saved = sock;
	u32 pid = current_pid();

	if (pid == config_own_pid || !is_other_process_in_scope(pid))
		return 0;
	track_connection((struct sock *)sock, pid);

	if (!is_in_connect() || has_stable_descriptor((struct sock *)sock))
		return 0;
	id = bpf_get_current_pid_tgid();
	bpf_map_update_elem(&connecting, &id, &saved, BPF_ANY);
	return 0;
}

static __always_inline int change_state(u64 sock, int state)
{
	if (state == TCP_SYN_SENT)
		start_connecting(sock);
	else if (state == TCP_CLOSE)
		end_connection((struct tcp_sock *)sock);
	return 0;
}

SEC("tp_btf/inet_sock_set_state")
int BPF_PROG(on_socket_state, struct sock *sock, int old_state, int state)
{
	return change_state((u64)sock, state);
}

SEC("raw_tp/inet_sock_set_state")
int raw_socket_state(u64 *ctx)
{
	return change_state(ctx[0], ctx[2]);
}
