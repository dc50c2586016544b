/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Captures DNS queries and responses from packets. These programs attach to the root cgroup and
 * never drop or modify traffic.
 *
 * Incoming packets are processed in the context of an arbitrary task. To attribute them, the
 * `connect` and `sendmsg` programs tag a socket with the calling process when the destination is
 * port 53, and the packet programs only copy traffic from tagged sockets.
 *
 * A packet can interrupt any other program on the same CPU, so the DNS programs don't use the
 * scratch buffer and have their own counters.
 */
#include <bpf/bpf_endian.h>

#include "ring_buffer.h"

#define DNS_PORT 53
#define DNS_HEADER_BYTES 12
/* Over TCP, each message has a length prefix. */
#define TCP_PREFIX_BYTES 2
/* Maximum number of messages to copy from one TCP segment. glibc sends two per segment. */
#define SEGMENT_MESSAGES_MAX 4

/* Ring buffer reservations must have a constant size, so records come in two sizes. */
#define SHORT_MESSAGE_BYTES 512
#define LONG_MESSAGE_BYTES 4096

/* The cgroup program return value that allows a syscall or packet. */
#define ALLOW 1

/* The last process to connect or send to port 53 on a socket. */
struct dns_client {
	u64 started_boot_ns;
	u64 cgroup;
	u32 pid, tid, uid, gid;
	/* The socket's network namespace, which may differ from the process's. */
	u32 net_namespace;
	/* Whether the socket's peer or most recent destination is on port 53. */
	bool is_dns_destination;
	/* Whether the peer is on port 53. A `send` to the peer bypasses the `sendmsg` hooks. */
	bool is_connected;
	/* The most recent port 53 destination, before NAT, as an IPv6 address. */
	u32 server[4];
};

struct {
	__uint(type, BPF_MAP_TYPE_SK_STORAGE);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, int);
	__type(value, struct dns_client);
} dns_clients SEC(".maps");

/*
 * Rules out most sockets without a helper call, because few have any BPF storage. Ports can't rule
 * out a query: NAT or another cgroup program may have rewritten them.
 */
static __always_inline bool may_be_tagged(struct bpf_sock *sk)
{
#ifdef DIRECT_READS
	struct sock *sock = rdonly_cast((u64)sk, bpf_core_type_id_kernel(struct sock));

	return sock->sk_bpf_storage;
#else
	return true;
#endif
}

static __always_inline void map_to_ipv6(u32 *address, u32 ipv4)
{
	address[0] = 0;
	address[1] = 0;
	address[2] = bpf_htonl(0xffff);
	address[3] = ipv4;
}

static __always_inline u32 socket_netns(struct bpf_sock *sk)
{
	struct sock *sock = NULL;

	/* The verifier forbids arithmetic on this pointer type, so copy it through a helper. */
	bpf_probe_read_kernel(&sock, sizeof(sock), &sk);
	return BPF_CORE_READ(sock, __sk_common.skc_net.net, ns.inum);
}

/*
 * Tags the socket with the current process if the destination is port 53. Returns NULL if the
 * socket was not tagged. Otherwise, the caller must set `server` in the returned entry.
 */
static __always_inline struct dns_client *save_client(struct bpf_sock_addr *ctx, bool is_connect)
{
	struct bpf_sock *sk = ctx->sk;
	struct dns_client *client = NULL;
	struct task_struct *task;
	u32 pid;

	if (may_be_tagged(sk))
		client = bpf_sk_storage_get(&dns_clients, sk, NULL, 0);
	if (client && is_connect)
		client->is_connected = false;
	if (client)
		client->is_dns_destination = client->is_connected;
	if (ctx->user_port != bpf_htons(DNS_PORT))
		return NULL;

	/* Before Linux 5.15, this program type can't get a BTF-typed task pointer. */
	task = current_task();
	pid = task_pid(task);
	if (pid == config_own_pid || !is_other_process_in_scope(pid))
		return NULL;

	client = bpf_sk_storage_get(&dns_clients, sk, NULL, BPF_SK_STORAGE_GET_F_CREATE);
	if (!client)
		return NULL;

	client->started_boot_ns = BPF_CORE_READ(task, group_leader, start_boottime);
	client->cgroup = bpf_get_current_cgroup_id();
	client->pid = pid;
	client->tid = task_tid(task);
	client->uid = BPF_CORE_READ(task, cred, euid.val);
	client->gid = BPF_CORE_READ(task, cred, egid.val);
	client->net_namespace = socket_netns(sk);
	client->is_dns_destination = true;
	client->is_connected |= is_connect;
	return client;
}

static __always_inline int save_ipv4_client(struct bpf_sock_addr *ctx, bool is_connect)
{
	struct dns_client *client = save_client(ctx, is_connect);

	if (client)
		map_to_ipv6(client->server, ctx->user_ip4);
	return ALLOW;
}

static __always_inline int save_ipv6_client(struct bpf_sock_addr *ctx, bool is_connect)
{
	struct dns_client *client = save_client(ctx, is_connect);

	if (client) {
		client->server[0] = ctx->user_ip6[0];
		client->server[1] = ctx->user_ip6[1];
		client->server[2] = ctx->user_ip6[2];
		client->server[3] = ctx->user_ip6[3];
	}
	return ALLOW;
}

/* Fields parsed from a packet's headers. */
struct packet {
	/* The source as an IPv6 address. */
	u32 source[4];
	u32 source_port, destination_port;
	u32 protocol;
	/* Offset of the UDP or TCP payload. */
	u32 payload_offset;
};

/* Reads the headers. Returns false unless UDP or TCP follows the IP header. */
static __always_inline bool parse_headers(struct __sk_buff *skb, struct packet *packet)
{
	u8 ip[10], tcp_doff;
	u32 offset, ipv4;
	u16 ports[2];

	if (bpf_skb_load_bytes(skb, 0, ip, sizeof(ip)))
		return false;

	/* The magic numbers are field offsets in the IPv4, IPv6 and TCP headers. */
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

	if (packet->protocol == IPPROTO_UDP) {
		packet->payload_offset = offset + 8;
		return true;
	}
	if (packet->protocol != IPPROTO_TCP || bpf_skb_load_bytes(skb, offset + 12, &tcp_doff, 1))
		return false;
	packet->payload_offset = offset + (tcp_doff >> 4) * 4;
	return true;
}

/*
 * Writes `record` to the bulk ring, followed by `length` bytes of the packet at `offset`. The
 * packet data is truncated to `capacity`, which must be a constant. Returns false if the ring is
 * full.
 */
static __always_inline bool write_message(struct __sk_buff *skb, struct dns_record *record,
					  u32 offset, u64 length, u32 capacity)
{
	u32 size = sizeof(*record) + capacity;
	u64 wake = wakeup_flags(&bulk, size);
	struct dns_record *reserved = bpf_ringbuf_reserve(&bulk, size, 0);

	if (!reserved)
		return false;

	BARRIER_VAR(length);
	if (length > capacity)
		length = capacity;
	BARRIER_VAR(length);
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
	struct class_counters *counter = get_network_counters();
	u64 congestion = class_congestion(CLASS_BULK);
	struct cgroup_account *account;
	bool is_written;

	if (!counter)
		return;
	__sync_fetch_and_add(&counter->captured[CLASS_BULK], 1);
	record->header.sequence = counter->captured[CLASS_BULK];

	if (congestion && exceeds_cgroup_rate(cgroup, CLASS_BULK, congestion)) {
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
	account = get_account(cgroup);
	if (account)
		__sync_fetch_and_add(&account->dropped[CLASS_BULK], 1);
}

/*
 * Records the DNS messages in a client's packet. `flags` is DNS_ANSWER for incoming packets. Not
 * inlined, so that other packets don't pay for saving registers.
 */
static __noinline void record_packet(struct __sk_buff *skb, struct dns_client *client, u32 flags)
{
	struct dns_record record = {};
	struct packet packet = {};
	u32 offset;

	if (!parse_headers(skb, &packet))
		return;

	if (flags & DNS_ANSWER) {
		/* NAT has already been reversed for responses, so the source port is reliable. */
		if (packet.source_port != DNS_PORT)
			return;
		__builtin_memcpy(record.server, packet.source, sizeof(record.server));
	} else {
		/*
		 * Accept either sign of a query, because neither is reliable on its own: NAT may
		 * have rewritten the packet's port, and another thread may have changed the
		 * socket's destination.
		 */
		if (!client->is_dns_destination && packet.destination_port != DNS_PORT)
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
	record.flags = packet.protocol == IPPROTO_TCP ? flags | DNS_OVER_TCP : flags;
	/* With UDP_SEGMENT, the kernel has yet to split the packet into datagrams. */
	if (packet.protocol == IPPROTO_UDP && skb->gso_size)
		record.flags |= DNS_MORE_MESSAGES;

	offset = packet.payload_offset;
	for (int i = 0; i < SEGMENT_MESSAGES_MAX && offset + DNS_HEADER_BYTES <= skb->len; i++) {
		u32 length = skb->len - offset;
		u16 prefix;

		if (packet.protocol == IPPROTO_TCP &&
		    !bpf_skb_load_bytes(skb, offset, &prefix, sizeof(prefix)) &&
		    bpf_ntohs(prefix) + (u32)TCP_PREFIX_BYTES < length)
			length = bpf_ntohs(prefix) + TCP_PREFIX_BYTES;

		if (i == SEGMENT_MESSAGES_MAX - 1 && offset + length < skb->len)
			record.flags |= DNS_MORE_MESSAGES;
		emit_message(skb, &record, client->cgroup, offset, length);
		offset += length;
	}
}

static __always_inline int handle_packet(struct __sk_buff *skb, u32 flags)
{
	struct bpf_sock *sk = skb->sk;
	struct dns_client *client;

	if (!sk || !may_be_tagged(sk))
		return ALLOW;
	sk = bpf_sk_fullsock(sk);
	if (!sk)
		return ALLOW;

	client = bpf_sk_storage_get(&dns_clients, sk, NULL, 0);
	if (client)
		record_packet(skb, client, flags);
	return ALLOW;
}

SEC("cgroup/connect4")
int dns_connect4(struct bpf_sock_addr *ctx)
{
	return save_ipv4_client(ctx, true);
}

SEC("cgroup/connect6")
int dns_connect6(struct bpf_sock_addr *ctx)
{
	return save_ipv6_client(ctx, true);
}

SEC("cgroup/sendmsg4")
int dns_sendmsg4(struct bpf_sock_addr *ctx)
{
	return save_ipv4_client(ctx, false);
}

SEC("cgroup/sendmsg6")
int dns_sendmsg6(struct bpf_sock_addr *ctx)
{
	return save_ipv6_client(ctx, false);
}

SEC("cgroup_skb/egress")
int dns_egress(struct __sk_buff *skb)
{
	return handle_packet(skb, 0);
}

SEC("cgroup_skb/ingress")
int dns_ingress(struct __sk_buff *skb)
{
	return handle_packet(skb, DNS_ANSWER);
}
