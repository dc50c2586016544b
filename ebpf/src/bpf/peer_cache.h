/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Caches the peer that user space last saw for each datagram socket. Another transfer with that
 * peer has `fd.name_changed = false` and changes no state (see `transfer_descriptor` in the agent).
 *
 * Like the agent's socket table, the cache is keyed by inode number, whichever process uses the
 * socket. Every network record updates it, even if no filter needs it, so it stays valid across
 * rule reloads. A miss only costs a record.
 */
#pragma once

#include "file_object.h"

/* The lengths of sockaddr_in and sockaddr_in6 up to the end of the IP address. */
#define IPV4_PEER_BYTES 8
#define IPV6_PEER_BYTES 24

/*
 * Entries expire about once a second. This is far too short for inode numbers to wrap around, and
 * it restores the peer of a busy socket that the agent has evicted from its table.
 */
#define PEER_PERIOD_SHIFT 30

#define PEER_WORDS 8

union peer {
	struct {
		u32 inode;
		u32 period;
		struct {
			u16 family;
			u16 port;
			u32 ipv4_or_flow_label;
			u32 ipv6[4];
		} address;
	};
	u32 words[PEER_WORDS];
};

/*
 * Tracing programs can't take locks, so two CPUs could combine their writes into a peer that was
 * never reported. To detect this, each write puts one random tag in the upper half of every word.
 */
struct cached_peer {
	volatile u64 tagged_words[PEER_WORDS];
};

/* A prime, because each CPU allocates inode numbers in aligned batches of 1024. */
#define PEER_SLOTS 1021

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, PEER_SLOTS);
	__type(key, u32);
	__type(value, struct cached_peer);
} peer_cache SEC(".maps");

static __always_inline struct cached_peer *peer_slot(u32 inode)
{
	u32 index = inode % PEER_SLOTS;

	return bpf_map_lookup_elem(&peer_cache, &index);
}

/* Clears the bytes that don't identify the peer. Returns false unless it's a whole IP address. */
static __always_inline bool normalize_peer(union peer *peer, u32 length)
{
	if (peer->address.family == AF_INET) {
		__builtin_memset(peer->address.ipv6, 0, sizeof(peer->address.ipv6));
		return length >= IPV4_PEER_BYTES;
	}
	peer->address.ipv4_or_flow_label = 0;
	return peer->address.family == AF_INET6 && length >= IPV6_PEER_BYTES;
}

static __always_inline bool is_cached_peer(const union peer *peer)
{
	struct cached_peer *slot = peer_slot(peer->inode);
	u64 tag;

	if (!slot)
		return false;

	tag = slot->tagged_words[0] >> 32 << 32;
#pragma unroll
	for (int i = 0; i < PEER_WORDS; i++) {
		if (slot->tagged_words[i] != (tag | peer->words[i]))
			return false;
	}
	return true;
}

/* Returns whether a successful transfer with this user-space sockaddr may change `fd.name`. */
__noinline int may_change_peer(s32 fd, u64 address, u32 length)
{
	union peer peer = {};
	struct file *file;

	if (!address || !length)
		return false;
	if (bpf_probe_read_user(&peer.address,
				length < IPV6_PEER_BYTES ? IPV4_PEER_BYTES : IPV6_PEER_BYTES,
				(void *)address))
		return true;
	if (!normalize_peer(&peer, length))
		return peer.address.family != AF_UNIX && peer.address.family != AF_NETLINK;

	file = fd_to_file(fd);
	peer.inode = BPF_CORE_READ(file, f_inode, i_ino);
	peer.period = bpf_ktime_get_boot_ns() >> PEER_PERIOD_SHIFT;
	return !is_cached_peer(&peer);
}

static __always_inline void forget_peer(u32 inode)
{
	struct cached_peer *slot = peer_slot(inode);

	if (slot && (u32)slot->tagged_words[0] == inode)
		slot->tagged_words[0] = 0;
}

/*
 * Caches the peer in the record that was just emitted. Reading user memory again would let another
 * thread substitute a peer that was never reported.
 */
__noinline int cache_recorded_peer(void)
{
	struct scratch *scratch = get_scratch();
	struct network_record *record;
	struct cached_peer *slot;
	union peer peer;
	u64 offset, tag;

	if (!scratch)
		return 0;
	record = FIXED_PART(network_record, scratch);
	offset = record->raw.offset;
	BARRIER_VAR(offset);
	if (offset > TAIL_START_MAX || record->raw.length & SPAN_TRUNCATED)
		return 0;

	read_kernel(&peer.address, sizeof(peer.address), &scratch->bytes[FIXED_BYTES_MAX + offset]);
	peer.inode = record->socket.inode;
	peer.period = record->header.boot_ns >> PEER_PERIOD_SHIFT;
	slot = peer_slot(peer.inode);
	if (!slot || !normalize_peer(&peer, record->raw.length))
		return 0;

	tag = (u64)bpf_get_prandom_u32() << 32;
#pragma unroll
	for (int i = 0; i < PEER_WORDS; i++)
		slot->tagged_words[i] = tag | peer.words[i];
	return 0;
}
