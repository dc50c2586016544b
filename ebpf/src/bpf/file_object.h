/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Describes open files and sockets from the kernel's own structures. */
#pragma once

#include "ring_buffer.h"
#include "overlayfs.h"

/* Kernel internal flag: the open created the file. */
#define FMODE_CREATED 0x100000

/* Encodes a device number as stat(2) does. */
static __always_inline u64 user_device(u32 device)
{
	u32 major = device >> 20, minor = device & 0xfffff;

	return (minor & 0xff) | (major << 8) | ((u64)(minor & ~0xffU) << 12);
}

/* Returns whether the file is open for writing only. */
static __always_inline bool only_writes(struct file *file)
{
	return file && (BPF_CORE_READ(file, f_mode) & (FMODE_READ | FMODE_WRITE)) == FMODE_WRITE;
}

/*
 * For a file of an overlay, appends the identity of the real file in its layer, which can have
 * other names outside the overlay. Also adds the layer to `path_flags`.
 */
__noinline u32 append_layer(u64 inode_address, u32 writes)
{
	struct scratch *scratch = scratch_of_cpu();
	struct layers layers = {};
	struct super_block *super;
	struct inode *inode;

	if (!scratch)
		return 0;

	read_layers(&layers, (void *)inode_address);
	scratch->path_flags |= layer_flag(&layers);
	inode = layer_inode(&layers, writes);
	super = BPF_CORE_READ(inode, i_sb);
	/* The layer may be an overlay too. The kernel stacks at most two. */
	if (BPF_CORE_READ(super, s_magic) == OVERLAYFS_MAGIC) {
		read_layers(&layers, inode);
		inode = layer_inode(&layers, writes);
		super = BPF_CORE_READ(inode, i_sb);
	}
	if (!super)
		return 0;

	scratch->in_layer.device = user_device(BPF_CORE_READ(super, s_dev));
	scratch->in_layer.inode = BPF_CORE_READ(inode, i_ino);
	return append_kernel_bytes(&scratch->in_layer, sizeof(scratch->in_layer));
}

/*
 * Returns the generation of an inode, which distinguishes the file from deleted files that had the
 * same inode number. An overlay has no generations. The generation in its upper layer is preferred,
 * because it is the same for the process that writes the file and for the process that runs it.
 */
__noinline u32 generation_of(u64 inode_address)
{
	struct inode *inode = (void *)inode_address;
	struct layers layers = {};

	for (u32 depth = 0; depth < 2 && BPF_CORE_READ(inode, i_sb, s_magic) == OVERLAYFS_MAGIC;
	     depth++) {
		read_layers(&layers, inode);
		inode = layer_inode(&layers, layers.upper);
	}
	return BPF_CORE_READ(inode, i_generation);
}

/*
 * Describes a file and appends its path. `file` is null for a directory that is not open. The mount
 * and the file system of the file stay in `scratch`, where origin.h reads them later.
 */
static __always_inline void fill_file(struct file_object *out, const struct path *path,
				      struct inode *inode, struct file *file)
{
	struct scratch *scratch = scratch_of_cpu();
	struct super_block *super;
	struct head *head;
	unsigned long magic;

	if (!scratch || !inode)
		return;

	/* The start of the inode is copied once, which is cheaper than reading each member. */
	head = &scratch->head;
	READ_HEAD(head, inode);
	scratch->mount = BPF_CORE_READ(path, mnt);

	super = HEAD_MEMBER(head, inode, struct inode, i_sb);
	magic = BPF_CORE_READ(super, s_magic);
	out->device = user_device(BPF_CORE_READ(super, s_dev));
	out->inode = HEAD_MEMBER(head, inode, struct inode, i_ino);
	out->links = HEAD_MEMBER(head, inode, struct inode, i_nlink);
	out->mode = HEAD_MEMBER(head, inode, struct inode, i_mode);
	out->filesystem_magic = magic;

	out->path = span_of(append_path((u64)BPF_CORE_READ(path, dentry), (u64)scratch->mount));

	/* For a file of an overlay, the identity of the real file in its layer is added. */
	if (magic == OVERLAYFS_MAGIC)
		out->layer = span_of(append_layer((u64)inode, only_writes(file)));

	/* The `append_*` functions have left their flags about the file in `path_flags`. */
	out->flags = FILE_PRESENT | scratch->path_flags;
	scratch->super = super;
}

static __always_inline void fill_open_file(struct file_object *out, struct file *file)
{
	fill_file(out, &file->f_path, BPF_CORE_READ(file, f_inode), file);
}

/* Describes the current directory or the root directory of a process. */
static __always_inline void fill_directory(struct file_object *out, const struct path *path)
{
	fill_file(out, path, BPF_CORE_READ(path, dentry, d_inode), NULL);
}

static __always_inline bool is_socket(struct file *file)
{
	return (BPF_CORE_READ(file, f_inode, i_mode) & S_IFMT) == S_IFSOCK;
}

/* Appends the address of a Unix socket as bytes of a sockaddr_un. */
__noinline u32 append_unix_address(u64 unix_sock_address)
{
	struct scratch *scratch = scratch_of_cpu();
	struct unix_sock *sock = (void *)unix_sock_address;
	struct unix_address *address;
	u64 start, length;

	if (!scratch || !bpf_core_type_exists(struct unix_sock))
		return 0;
	address = BPF_CORE_READ(sock, addr);
	if (!address)
		return 0;

	start = scratch->tail_bytes;
	length = BPF_CORE_READ(address, len);
	/* sizeof(struct sockaddr_un) is 110. */
	if (start > TAIL_START_MAX || length > 128)
		return span_value(0, 0, true);

	KEEP_BOUND(start);
	KEEP_BOUND(length);
	if (bpf_probe_read_kernel(&scratch->bytes[FIXED_BYTES_MAX + start], length,
				  &address->name[0]))
		return span_value(0, 0, true);
	scratch->tail_bytes = start + length;
	return span_value(start, length, false);
}

#define AF_UNIX 1
#define AF_INET 2
#define AF_INET6 10

static __always_inline void fill_inet(struct socket_object *out, struct sock *sock)
{
	if (out->family == AF_INET) {
		BPF_CORE_READ_INTO((u32 *)out->local_address, sock, __sk_common.skc_rcv_saddr);
		BPF_CORE_READ_INTO((u32 *)out->remote_address, sock, __sk_common.skc_daddr);
	} else if (bpf_core_field_exists(sock->__sk_common.skc_v6_daddr)) {
		BPF_CORE_READ_INTO(&out->local_address, sock,
				   __sk_common.skc_v6_rcv_saddr.in6_u.u6_addr8);
		BPF_CORE_READ_INTO(&out->remote_address, sock,
				   __sk_common.skc_v6_daddr.in6_u.u6_addr8);
	}
	out->local_port = BPF_CORE_READ(sock, __sk_common.skc_num);
	out->remote_port = __builtin_bswap16(BPF_CORE_READ(sock, __sk_common.skc_dport));
}

static __always_inline void fill_unix(struct socket_object *out, struct sock *sock)
{
	struct unix_sock *unix_sock = (void *)sock;

	out->unix_self = (u64)sock;
	if (!bpf_core_type_exists(struct unix_sock))
		return;
	out->unix_peer = (u64)BPF_CORE_READ(unix_sock, peer);
	out->unix_local = span_of(append_unix_address(out->unix_self));
	if (out->unix_peer)
		out->unix_remote = span_of(append_unix_address(out->unix_peer));
}

static __always_inline void fill_socket(struct socket_object *out, struct file *file)
{
	struct socket *socket = BPF_CORE_READ(file, private_data);
	struct sock *sock = BPF_CORE_READ(socket, sk);

	if (!sock)
		return;

	out->present = 1;
	out->inode = BPF_CORE_READ(file, f_inode, i_ino);
	out->kind = BPF_CORE_READ(socket, type);
	out->family = BPF_CORE_READ(sock, __sk_common.skc_family);
	out->protocol = BPF_CORE_READ(sock, sk_protocol);
	out->state = BPF_CORE_READ(sock, __sk_common.skc_state);

	if (out->family == AF_INET || out->family == AF_INET6)
		fill_inet(out, sock);
	else if (out->family == AF_UNIX)
		fill_unix(out, sock);
}
