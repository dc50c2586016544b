/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * The socket that a connect(2) works on. While the call waits, another thread can replace the file
 * behind its descriptor.
 */
#pragma once

#include "registers.h"
#include "maps.h"

/* Sockets by the thread that connects them. If the map is full, the descriptor is used instead. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 16384);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, u64);
	__type(value, u64);
} connecting SEC(".maps");

/*
 * Returns the socket that the current thread connects and removes it from the map. Called at the
 * end of the system call, when the file of the socket still exists.
 */
static __always_inline u64 take_connecting(void)
{
	u64 id = bpf_get_current_pid_tgid(), *found = bpf_map_lookup_elem(&connecting, &id), sock;

	if (!found)
		return 0;
	sock = *found;
	bpf_map_delete_elem(&connecting, &id);
	return sock;
}
