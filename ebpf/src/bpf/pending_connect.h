/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Tracks the socket for each in-flight TCP connect(2). The file descriptor is unreliable because
 * another thread can replace it while the call is blocked.
 */
#pragma once

#include "registers.h"
#include "maps.h"

/* Connecting sockets, keyed by thread. Without an entry, we fall back to the descriptor. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 16384);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, u64);
	__type(value, u64);
} connecting SEC(".maps");

/*
 * Removes and returns the socket that the current thread is connecting. Called at syscall exit,
 * while the socket's file still exists.
 */
static __always_inline u64 take_connecting_sock(void)
{
	u64 id = bpf_get_current_pid_tgid(), *found = bpf_map_lookup_elem(&connecting, &id), sock;

	if (!found)
		return 0;
	sock = *found;
	bpf_map_delete_elem(&connecting, &id);
	return sock;
}
