/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Reports how many bytes each outbound TCP connection has sent. The numbers come from the kernel's
 * own counters, which are read when a connection ends and whenever the agent polls, so sending
 * costs nothing.
 *
 * A connection can end in an interrupt, long after its process has exited. Its owner is therefore
 * saved when it opens, and as in dns.bpf.c, records are built without the scratch buffer.
 */
#pragma once

#include "file_object.h"

#define SOCK_STREAM 1
#define TCP_SYN_SENT 2
#define TCP_CLOSE 7

/* A slot in `connections`. */
struct connection {
	/* The `struct sock`, or 0 if the slot is free. */
	u64 sock;
	/* Like the kernel's `bytes_acked`, this counts the SYN as one byte. */
	u64 reported;
	u64 started_boot_ns;
	u32 pid;
	u16 remote_port;
	/* Set once a connection has found this slot in use, and moved on to the next. */
	bool has_overflowed;
};

#define CONNECTION_BITS 15
/* A connection that finds this many slots in use is counted as unmeasured. */
#define CONNECTION_PROBES_MAX 16
/* How many slots one run of `poll_connections` covers. */
#define POLLED_SLOTS 256

/*
 * An open-addressed hash table. A hash map would cost five times as much per connection, and before
 * Linux 5.13, programs can't iterate over one.
 */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, (1 << CONNECTION_BITS) + CONNECTION_PROBES_MAX);
	__type(key, u32);
	__type(value, struct connection);
} connections SEC(".maps");

static __always_inline u32 first_slot(u64 sock)
{
	u32 low;

	/* The verifier forbids arithmetic on a pointer, but not on a copy of its lower half. */
	asm("%0 = %1" : "=w"(low) : "w"((u32)sock));
	/* Fibonacci hashing. */
	return (low >> 6) * 0x9e3779b9 >> (32 - CONNECTION_BITS);
}

static __always_inline struct connection *connection_at(u32 index)
{
	return bpf_map_lookup_elem(&connections, &index);
}

/*
 * Makes the current process the owner of a socket that is starting to connect.
 *
 * Linux 5.10 has no compare-and-swap for BPF. If two CPUs claim the same slot within a few
 * instructions, one of the connections isn't measured. Processes can't choose their slots.
 */
static __always_inline void track_connection(struct sock *sock, u32 pid)
{
	u32 first = first_slot((u64)sock);
	struct class_counters *counter;

	for (u32 probe = 0; probe < CONNECTION_PROBES_MAX; probe++) {
		struct connection *connection = connection_at(first + probe);

		if (!connection)
			break;
		if (connection->sock && connection->sock != (u64)sock) {
			connection->has_overflowed = true;
			continue;
		}

		connection->remote_port = BPF_CORE_READ(sock, __sk_common.skc_dport);
		connection->reported = 0;
		connection->started_boot_ns = current_started_boot_ns();
		connection->pid = pid;
		/* This comes last, because another CPU may be polling. */
		asm volatile("" ::: "memory");
		connection->sock = (u64)sock;
		return;
	}

	counter = get_network_counters();
	if (counter)
		__sync_fetch_and_add(&counter->unmeasured_connections, 1);
}

/* Returns the number of payload bytes that the peer has acknowledged, plus one for the SYN. */
static __always_inline u64 delivered_bytes(struct tcp_sock *sock)
{
	u64 sent = BPF_CORE_READ(sock, bytes_sent) - BPF_CORE_READ(sock, bytes_retrans) + 1;
	u64 acked = BPF_CORE_READ(sock, bytes_acked);

	/* The FIN is acknowledged as another byte. */
	return acked < sent ? acked : sent;
}

/* Records what a connection has sent since its previous record. */
static __always_inline void report_connection(struct connection *connection, bool is_open)
{
	struct sock *sock = (void *)connection->sock;
	u64 delivered = delivered_bytes((struct tcp_sock *)sock), reported = connection->reported;
	struct class_counters *counter;
	struct upload_record *record;
	u64 wake;

	/* An open connection is reported even without a payload, while its owner is still known. */
	if (delivered <= reported || (delivered == 1 && !is_open))
		return;
	/* If the kernel skipped the program when the connection ended, this is another socket. */
	if (BPF_CORE_READ(sock, __sk_common.skc_dport) != connection->remote_port)
		return;
	/* A Multipath TCP socket has no counters, unlike its subflows. */
	if (BPF_CORE_READ(sock, sk_protocol) != IPPROTO_TCP)
		return;
	connection->reported = delivered;

	counter = get_network_counters();
	if (!counter)
		return;
	__sync_fetch_and_add(&counter->captured[CLASS_NORMAL], 1);
	wake = wakeup_flags(&normal, sizeof(*record));
	record = bpf_ringbuf_reserve(&normal, sizeof(*record), 0);
	if (!record) {
		__sync_fetch_and_add(&counter->dropped[CLASS_NORMAL], 1);
		return;
	}

	__builtin_memset(record, 0, sizeof(*record));
	record->header.boot_ns = bpf_ktime_get_boot_ns();
	record->header.sequence = counter->captured[CLASS_NORMAL];
	record->header.started_boot_ns = connection->started_boot_ns;
	record->header.pid = connection->pid;
	record->header.tid = connection->pid;
	record->header.kind = RECORD_UPLOAD;
	record->header.cpu = bpf_get_smp_processor_id();
	record->header.class = CLASS_NORMAL;
	record->bytes = delivered - (reported ?: 1);
	record->is_open = is_open;
	record->socket.present = 1;
	record->socket.kind = SOCK_STREAM;
	record->socket.protocol = IPPROTO_TCP;
	record->socket.family = BPF_CORE_READ(sock, __sk_common.skc_family);
	fill_inet(&record->socket, sock);
	bpf_ringbuf_submit(record, wake);
}

/* Not inlined, so that the verifier checks it only once. */
__noinline int report_slot(u32 index, u32 is_open)
{
	struct connection *connection = connection_at(index);

	if (connection && connection->sock)
		report_connection(connection, is_open);
	return 0;
}

static __noinline void end_connection(struct tcp_sock *sock)
{
	u32 first = first_slot((u64)sock);

	for (u32 probe = 0; probe < CONNECTION_PROBES_MAX; probe++) {
		struct connection *connection = connection_at(first + probe);

		if (connection && connection->sock == (u64)sock) {
			if (BPF_CORE_READ(sock, bytes_sent))
				report_slot(first + probe, false);
			connection->sock = 0;
			return;
		}
		if (!connection || !connection->has_overflowed)
			return;
	}
}

/*
 * Reports the open connections from the slot in the first argument on, and returns the slot to
 * continue at, or 0 at the end. The agent runs this program itself instead of attaching it.
 */
SEC("raw_tp/unattached")
int poll_connections(u64 *ctx)
{
	u32 first = ctx[0];

	for (u32 offset = 0; offset < POLLED_SLOTS; offset++) {
		struct connection *connection = connection_at(first + offset);

		if (!connection)
			return 0;
		if (connection->sock)
			report_slot(first + offset, true);
	}
	return first + POLLED_SLOTS;
}
