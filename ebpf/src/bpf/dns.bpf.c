/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * DNS queries and answers, copied from their packets. These programs are attached to the root
 * cgroup, and they never reject or change anything.
 *
 * When a packet arrives, the current task is an arbitrary one. So the programs on `connect` and
 * `sendmsg` store the process with its socket if the destination is port 53, and the programs on
 * packets copy only the packets of such sockets.
 *
 * A packet can interrupt any other program on its CPU. So these programs use neither the scratch
 * buffer nor the counters of the other programs.
 */
#include <bpf/bpf_endian.h>

#include "ring_buffer.h"

#define DNS_PORT 53
#define DNS_HEADER_BYTES 12
/* Over TCP, each message begins with its length. */
#define TCP_PREFIX_BYTES 2
/* The most messages that are copied from one TCP segment. glibc sends two at once. */
#define SEGMENT_MESSAGES_MAX 4

/* A record has room for a short or a long message, because its size must be a constant. */
#define SHORT_MESSAGE_BYTES 512
#define LONG_MESSAGE_BYTES 4096

#define PROTOCOL_TCP 6
#define PROTOCOL_UDP 17

/* The result by which a cgroup program lets a call or a packet pass. */
#define ALLOW 1

/* The process that has last directed a socket to port 53. */
struct dns_client {
	u64 started_boot_ns;
	u64 cgroup;
	u32 pid, tid, uid, gid;
	/* The network namespace of the socket, which can differ from that of the process. */
	u32 net_namespace;
	/* Whether the latest destination of the socket is port 53, or its peer is. */
	bool is_asking;
	/* Whether the peer is port 53. A `send` to the peer passes no program on `sendmsg`. */
	bool is_connected;
	/* The latest destination with port 53, before any NAT, as an IPv6 address. */
	u32 server[4];
};

struct {
	__uint(type, BPF_MAP_TYPE_SK_STORAGE);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, int);
	__type(value, struct dns_client);
} dns_clients SEC(".maps");

static __always_inline void map_to_ipv6(u32 *address, u32 ipv4)
{
	address[0] = 0;
	address[1] = 0;
	address[2] = bpf_htonl(0xffff);
	address[3] = ipv4;
}

static __always_inline u32 net_namespace_of(struct bpf_sock *socket)
{
	struct sock *sock = NULL;

	/* The verifier permits no arithmetic on this kind of pointer, but on a copy by a helper. */
	bpf_probe_read_kernel(&sock, sizeof(sock), &socket);
	return BPF_CORE_READ(sock, __sk_common.skc_net.net, ns.inum);
}

/*
 * Stores the current process with the socket, if the destination is port 53. Returns the entry, in
 * which the caller must set the server.
 */
static __always_inline struct dns_client *note_client(struct bpf_sock_addr *destination,
						      bool is_connect)
{
	struct bpf_sock *socket = destination->sk;
	struct dns_client *client = bpf_sk_storage_get(&dns_clients, socket, NULL, 0);
	struct task_struct *task;
	u32 pid;

	if (client && is_connect)
		client->is_connected = false;
	if (client)
		client->is_asking = client->is_connected;
	if (destination->user_port != bpf_htons(DNS_PORT))
		return NULL;

	/* Before Linux 5.15, programs of this type cannot get the current task with its type. */
	task = current_task();
	pid = pid_of(task);
	if (pid == config_own_pid || !is_other_process_in_scope(pid))
		return NULL;

	client = bpf_sk_storage_get(&dns_clients, socket, NULL, BPF_SK_STORAGE_GET_F_CREATE);
	if (!client)
		return NULL;

	client->started_boot_ns = BPF_CORE_READ(task, group_leader, start_boottime);
	client->cgroup = bpf_get_current_cgroup_id();
	client->pid = pid;
	client->tid = tid_of(task);
	client->uid = BPF_CORE_READ(task, cred, euid.val);
	client->gid = BPF_CORE_READ(task, cred, egid.val);
	client->net_namespace = net_namespace_of(socket);
	client->is_asking = true;
	client->is_connected |= is_connect;
	return client;
}

static __always_inline int note_ipv4_client(struct bpf_sock_addr *destination, bool is_connect)
{
	struct dns_client *client = note_client(destination, is_connect);

	if (client)
		map_to_ipv6(client->server, destination->user_ip4);
	return ALLOW;
}

static __always_inline int note_ipv6_client(struct bpf_sock_addr *destination, bool is_connect)
{
	struct dns_client *client = note_client(destination, is_connect);

	if (client) {
		client->server[0] = destination->user_ip6[0];
		client->server[1] = destination->user_ip6[1];
		client->server[2] = destination->user_ip6[2];
		client->server[3] = destination->user_ip6[3];
	}
	return ALLOW;
}

/* What the headers of a packet say. */
struct packet {
	/* The source as an IPv6 address. */
	u32 source[4];
	u32 source_port, destination_port;
	u32 protocol;
	/* Where the data of UDP or TCP begins. */
	u32 data_offset;
};

/* Reads the headers. Returns false unless UDP or TCP follows the IP header. */
static __always_inline bool read_headers(struct __sk_buff *skb, struct packet *packet)
{
	u8 ip[10], tcp_offset;
	u32 offset, ipv4;
	u16 ports[2];

	if (bpf_skb_load_bytes(skb, 0, ip, sizeof(ip)))
		return false;

	/* The numbers are the positions of fields in the headers of IPv4, IPv6 and TCP. */
	if (ip[0] >> 4 == 4) {
		if (bpf_skb_load_bytes(skb, 12, &ipv4, sizeof(ipv4)))
			return false;
		map_to_ipv6(packet->source, ipv4);
		packet->protocol = ip[9];
		offset = (ip[0] & 0xf) * 4;
	} else {
		if (bpf_skb_load_bytes(skb, 8, packet->source, sizeof(packet->source)))
			return false;
		packet->protocol = ip[6];
		offset = 40;
	}

	if (bpf_skb_load_bytes(skb, offset, ports, sizeof(ports)))
		return false;
	packet->source_port = bpf_ntohs(ports[0]);
	packet->destination_port = bpf_ntohs(ports[1]);

	if (packet->protocol == PROTOCOL_UDP) {
		packet->data_offset = offset + 8;
		return true;
	}
	if (packet->protocol != PROTOCOL_TCP ||
	    bpf_skb_load_bytes(skb, offset + 12, &tcp_offset, 1))
		return false;
	packet->data_offset = offset + (tcp_offset >> 4) * 4;
	return true;
}

/*
 * Writes `record` to the bulk ring, followed by `length` bytes of the packet but at most by `room`,
 * which must be a constant. Returns false if the ring is full.
 */
static __always_inline bool write_message(struct __sk_buff *skb, struct dns_record *record,
					  u32 offset, u64 length, u32 room)
{
	u32 size = sizeof(*record) + room;
	u64 wake = wake_flags(&bulk, CLASS_BULK, size);
	struct dns_record *reserved = bpf_ringbuf_reserve(&bulk, size, 0);

	if (!reserved)
		return false;

	KEEP_BOUND(length);
	if (length > room)
		length = room;
	KEEP_BOUND(length);
	if (length < DNS_HEADER_BYTES || bpf_skb_load_bytes(skb, offset, reserved + 1, length))
		length = 0;

	*reserved = *record;
	reserved->message.length = length;
	bpf_ringbuf_submit(reserved, wake);
	return true;
}

/* Writes one message to the bulk ring, or counts it as dropped or rate-limited. */
static __always_inline void emit_message(struct __sk_buff *skb, struct dns_record *record,
					 u64 cgroup, u32 offset, u32 length)
{
	u32 key = COUNTERS_OF_DNS;
	struct class_counters *counter = bpf_map_lookup_elem(&counters, &key);
	struct cgroup_account *account;
	bool is_written;

	if (!counter)
		return;
	__sync_fetch_and_add(&counter->captured[CLASS_BULK], 1);
	record->header.sequence = counter->captured[CLASS_BULK];

	if (is_bulk_ring_crowded() && exceeds_share(account_of(cgroup))) {
		__sync_fetch_and_add(&counter->rate_limited, 1);
		return;
	}

	if (length <= SHORT_MESSAGE_BYTES)
		is_written = write_message(skb, record, offset, length, SHORT_MESSAGE_BYTES);
	else
		is_written = write_message(skb, record, offset, length, LONG_MESSAGE_BYTES);
	if (is_written)
		return;

	__sync_fetch_and_add(&counter->dropped[CLASS_BULK], 1);
	account = account_of(cgroup);
	if (account)
		__sync_fetch_and_add(&account->dropped[CLASS_BULK], 1);
}

/* Records the DNS messages in a packet of a client. `flags` is DNS_ANSWER for a received packet. */
static __always_inline void record_packet(struct __sk_buff *skb, struct dns_client *client,
					  u32 flags)
{
	struct dns_record record = {};
	struct packet packet = {};
	u32 offset;

	if (!read_headers(skb, &packet))
		return;

	if (flags & DNS_ANSWER) {
		/* The NAT of an answer has already been reversed. */
		if (packet.source_port != DNS_PORT)
			return;
		__builtin_memcpy(record.server, packet.source, sizeof(record.server));
	} else {
		/* NAT can have changed the port of a query, and another thread the destination. */
		if (!client->is_asking && packet.destination_port != DNS_PORT)
			return;
		__builtin_memcpy(record.server, client->server, sizeof(record.server));
	}

	record.header.boot_ns = bpf_ktime_get_boot_ns();
	record.header.started_boot_ns = client->started_boot_ns;
	record.header.pid = client->pid;
	record.header.tid = client->tid;
	record.header.uid = client->uid;
	record.header.gid = client->gid;
	record.header.kind = RECORD_DNS;
	record.header.cpu = bpf_get_smp_processor_id();
	record.header.class = CLASS_BULK;
	record.net_namespace = client->net_namespace;
	record.flags = packet.protocol == PROTOCOL_TCP ? flags | DNS_OVER_TCP : flags;

	offset = packet.data_offset;
	for (int i = 0; i < SEGMENT_MESSAGES_MAX && offset + DNS_HEADER_BYTES <= skb->len; i++) {
		u32 length = skb->len - offset;
		u16 prefix;

		if (packet.protocol == PROTOCOL_TCP &&
		    !bpf_skb_load_bytes(skb, offset, &prefix, sizeof(prefix)) &&
		    bpf_ntohs(prefix) + (u32)TCP_PREFIX_BYTES < length)
			length = bpf_ntohs(prefix) + TCP_PREFIX_BYTES;

		emit_message(skb, &record, client->cgroup, offset, length);
		offset += length;
	}
}

static __always_inline int watch_packet(struct __sk_buff *skb, u32 flags)
{
	struct bpf_sock *socket = skb->sk;
	struct dns_client *client;

	if (socket)
		socket = bpf_sk_fullsock(socket);
	if (!socket)
		return ALLOW;

	client = bpf_sk_storage_get(&dns_clients, socket, NULL, 0);
	if (client)
		record_packet(skb, client, flags);
	return ALLOW;
}

SEC("cgroup/connect4")
int dns_connect4(struct bpf_sock_addr *destination)
{
	return note_ipv4_client(destination, true);
}

SEC("cgroup/connect6")
int dns_connect6(struct bpf_sock_addr *destination)
{
	return note_ipv6_client(destination, true);
}

SEC("cgroup/sendmsg4")
int dns_sendmsg4(struct bpf_sock_addr *destination)
{
	return note_ipv4_client(destination, false);
}

SEC("cgroup/sendmsg6")
int dns_sendmsg6(struct bpf_sock_addr *destination)
{
	return note_ipv6_client(destination, false);
}

SEC("cgroup_skb/egress")
int dns_egress(struct __sk_buff *skb)
{
	return watch_packet(skb, 0);
}

SEC("cgroup_skb/ingress")
int dns_ingress(struct __sk_buff *skb)
{
	return watch_packet(skb, DNS_ANSWER);
}
