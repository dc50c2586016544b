/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * The response `isolate`: drops the packets of the sockets that were created in a cgroup, except
 * on loopback and with the allowed networks.
 *
 * Because packets are dropped and no call fails for good, open connections stall, and continue
 * when the programs are detached.
 */
#include <bpf/bpf_endian.h>

#include "kernel.h"

#define DROP 0
#define ALLOW 1

/* The loopback device has this index in every network namespace. */
#define LOOPBACK_INDEX 1

#define ETHERTYPE_IPV4 0x0800

/* The offsets of the addresses in the headers of IPv4 and IPv6. */
#define IPV4_SOURCE 12
#define IPV4_DESTINATION 16
#define IPV6_SOURCE 8
#define IPV6_DESTINATION 24

/* The same limit as `ALLOWED_NETWORKS_MAX` in the configuration of the agent. */
#define NETWORKS_MAX 256

/* An IPv4 network is mapped into IPv6. */
struct allowed_network {
	u32 prefix_bits;
	u32 address[4];
};

struct {
	__uint(type, BPF_MAP_TYPE_LPM_TRIE);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(max_entries, NETWORKS_MAX);
	__type(key, struct allowed_network);
	__type(value, u8);
} allowed_networks SEC(".maps");

/* Decides by the address of the peer, which is at one of the two offsets. */
static __always_inline int judge(struct __sk_buff *packet, u32 ipv4_offset, u32 ipv6_offset)
{
	struct allowed_network peer = { .prefix_bits = 128 };
	long failed;

	if (packet->protocol == bpf_htons(ETHERTYPE_IPV4)) {
		peer.address[2] = bpf_htonl(0xffff);
		failed = bpf_skb_load_bytes(packet, ipv4_offset, &peer.address[3], 4);
	} else {
		failed = bpf_skb_load_bytes(packet, ipv6_offset, peer.address, 16);
	}
	return !failed && bpf_map_lookup_elem(&allowed_networks, &peer) ? ALLOW : DROP;
}

SEC("cgroup_skb/egress")
int isolate_egress(struct __sk_buff *packet)
{
	if (packet->ifindex == LOOPBACK_INDEX)
		return ALLOW;
	return judge(packet, IPV4_DESTINATION, IPV6_DESTINATION);
}

SEC("cgroup_skb/ingress")
int isolate_ingress(struct __sk_buff *packet)
{
	if (packet->ingress_ifindex == LOOPBACK_INDEX)
		return ALLOW;
	return judge(packet, IPV4_SOURCE, IPV6_SOURCE);
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
