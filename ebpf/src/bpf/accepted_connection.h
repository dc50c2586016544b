/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Finds the connection that a server's worker is handling when it forks. An exec would be too late,
 * because servers don't pass their sockets on to commands.
 */
#pragma once

#include "descriptors.h"

/* Processes with more than 1024 descriptors aren't searched. */
#define CONNECTION_BITMAP_WORDS_MAX 16

/* To save time, stdout and stderr are only checked for a second connection. */
#define OUTPUT_STREAMS (1ULL << 1 | 1ULL << 2)

/* Returns true if the descriptor is a second accepted connection, and remembers the first. */
__noinline int note_accepted_connection(u64 file_slot)
{
	struct scratch *scratch = get_scratch();
	struct file *file = NULL;
	struct socket *socket;
	struct sock *sock;
	u16 family;

	read_kernel(&file, sizeof(file), (void *)file_slot);
	if (!scratch || !file || !is_socket(file))
		return false;

	socket = BPF_CORE_READ(file, private_data);
	sock = BPF_CORE_READ(socket, sk);
	family = BPF_CORE_READ(sock, __sk_common.skc_family);
	if (family != AF_INET && family != AF_INET6)
		return false;

	/* An accepted socket inherits its listener's backlog. An outbound socket has none. */
	if (!BPF_CORE_READ(sock, sk_max_ack_backlog) || !BPF_CORE_READ(sock, __sk_common.skc_dport))
		return false;

	if (!scratch->accepted_file)
		scratch->accepted_file = (u64)file;
	return scratch->accepted_file != (u64)file;
}

/* Like `note_accepted_connection`, for the open descriptors among 64 consecutive ones. */
__noinline int note_accepted_connections(u64 first_slot, u64 bitmap)
{
	for (int fd = 0; fd < 64 && bitmap >> fd; fd++)
		if (bitmap >> fd & 1 && note_accepted_connection(first_slot + fd * sizeof(void *)))
			return true;
	return false;
}

/* Appends a `socket_object` if the new process inherited exactly one accepted connection. */
__noinline u32 append_accepted_connection(u64 child_ptr)
{
	struct scratch *scratch = get_scratch();
	struct task_struct *child = (void *)child_ptr;
	struct fdtable *fdt;
	unsigned long *bitmap;
	struct file **files;
	u32 words;

	/* The connection could belong to another thread. */
	if (!scratch || BPF_CORE_READ(current_task(), signal, live.counter) != 1)
		return 0;

	fdt = BPF_CORE_READ(child, files, fdt);
	words = BPF_CORE_READ(fdt, max_fds) / 64;
	if (words > CONNECTION_BITMAP_WORDS_MAX)
		return 0;

	bitmap = BPF_CORE_READ(fdt, open_fds);
	files = BPF_CORE_READ(fdt, fd);
	scratch->accepted_file = 0;
	for (u32 i = 0; i < CONNECTION_BITMAP_WORDS_MAX && i < words; i++) {
		u64 word = 0;

		read_kernel(&word, sizeof(word), &bitmap[i]);
		if (!i)
			word &= ~OUTPUT_STREAMS;
		if (word && note_accepted_connections((u64)&files[i * 64], word))
			return 0;
	}
	if (!scratch->accepted_file || note_accepted_connections((u64)files, OUTPUT_STREAMS))
		return 0;

	__builtin_memset(&scratch->stdio_socket, 0, sizeof(scratch->stdio_socket));
	fill_socket(&scratch->stdio_socket, (void *)scratch->accepted_file);
	return append_kernel_bytes(&scratch->stdio_socket, sizeof(scratch->stdio_socket));
}
