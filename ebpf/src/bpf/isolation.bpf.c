/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Implements the `isolate` response action. Drops all traffic on sockets created in a cgroup,
 * except loopback traffic and traffic to or from the allowed networks.
 *
 * Dropping packets doesn't cause permanent errors, so open connections stall and then resume when
 * the programs are detached.
 */
#include <bpf/bpf_endian.h>

#include "kernel.h"

#define DROP 0
#define ALLOW 1

/* The loopback device has this index in every network namespace. */
#define LOOPBACK_IFINDEX 1

#define ETH_P_IP 0x0800

/* Address offsets in the IPv4 and IPv6 headers. */
#define IPV4_SADDR_OFFSET 12
#define IPV4_DADDR_OFFSET 16
#define IPV6_SADDR_OFFSET 8
#define IPV6_DADDR_OFFSET 24

/* Must match `ALLOWED_NETWORKS_MAX` in the agent configuration. */
#define NETWORKS_MAX 256

/* IPv4 networks are stored as IPv4-mapped IPv6 addresses. */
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

/* Returns ALLOW or DROP based on the peer address at the given header offset. */
static __always_inline int check_peer(struct __sk_buff *skb, u32 ipv4_offset, u32 ipv6_offset)
{
	struct allowed_network peer = { .prefix_bits = 128 };
	long err;

	if (skb->protocol == bpf_htons(ETH_P_IP)) {
		peer.address[2] = bpf_htonl(0xffff);
		err = bpf_skb_load_bytes(skb, ipv4_offset, &peer.address[3], 4);
	} else {
		err = bpf_skb_load_bytes(skb, ipv6_offset, peer.address, 16);
	}
	return !err && bpf_map_lookup_elem(&allowed_networks, &peer) ? ALLOW : DROP;
}

SEC("cgroup_skb/egress")
int isolate_egress(struct __sk_buff *skb)
{
	if (skb->ifindex == LOOPBACK_IFINDEX)
		return ALLOW;
	return check_peer(skb, IPV4_DADDR_OFFSET, IPV6_DADDR_OFFSET);
}

SEC("cgroup_skb/ingress")
int isolate_ingress(struct __sk_buff *skb)
{
	if (skb->ingress_ifindex == LOOPBACK_IFINDEX)
		return ALLOW;
	return check_peer(skb, IPV4_SADDR_OFFSET, IPV6_SADDR_OFFSET);
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
