/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Reads file and socket metadata from kernel structures. */
#pragma once

#include "ring_buffer.h"
#include "overlayfs.h"

/* Kernel-internal flag that is set if the open created the file. */
#define FMODE_CREATED 0x100000

/* Encodes a device number as stat(2) does. */
static __always_inline u64 encode_dev(u32 device)
{
	u32 major = device >> 20, minor = device & 0xfffff;

	return (minor & 0xff) | (major << 8) | ((u64)(minor & ~0xffU) << 12);
}

#define NSEC_PER_SEC 1000000000ULL
/* Since 6.13, the high bits of the nanoseconds field hold multigrain timestamp flags. */
#define NSEC_MASK 0x3fffffff

static __always_inline u64 timestamp_to_ns(s64 seconds, u64 nanos)
{
	return (u64)seconds * NSEC_PER_SEC + (nanos & NSEC_MASK);
}

static __always_inline u64 inode_mtime_ns(struct inode *inode)
{
	struct inode___underscored_times *underscored = (void *)inode;
	struct inode___plain_times *plain = (void *)inode;

	if (bpf_core_field_exists(inode->i_mtime_sec))
		return timestamp_to_ns(BPF_CORE_READ(inode, i_mtime_sec),
				       BPF_CORE_READ(inode, i_mtime_nsec));
	if (bpf_core_field_exists(underscored->__i_mtime))
		return timestamp_to_ns(BPF_CORE_READ(underscored, __i_mtime.tv_sec),
				       BPF_CORE_READ(underscored, __i_mtime.tv_nsec));
	return timestamp_to_ns(BPF_CORE_READ(plain, i_mtime.tv_sec),
			       BPF_CORE_READ(plain, i_mtime.tv_nsec));
}

static __always_inline u64 inode_ctime_ns(struct inode *inode)
{
	struct inode___underscored_times *underscored = (void *)inode;
	struct inode___plain_times *plain = (void *)inode;

	if (bpf_core_field_exists(inode->i_ctime_sec))
		return timestamp_to_ns(BPF_CORE_READ(inode, i_ctime_sec),
				       BPF_CORE_READ(inode, i_ctime_nsec));
	if (bpf_core_field_exists(underscored->__i_ctime))
		return timestamp_to_ns(BPF_CORE_READ(underscored, __i_ctime.tv_sec),
				       BPF_CORE_READ(underscored, __i_ctime.tv_nsec));
	return timestamp_to_ns(BPF_CORE_READ(plain, i_ctime.tv_sec),
			       BPF_CORE_READ(plain, i_ctime.tv_nsec));
}

static __always_inline bool is_write_only(struct file *file)
{
	return file && (BPF_CORE_READ(file, f_mode) & (FMODE_READ | FMODE_WRITE)) == FMODE_WRITE;
}

/*
 * Appends the identity of the file underlying an overlayfs file. The underlying file may have other
 * names outside the overlay. Also sets the layer flag in `path_flags`.
 */
__noinline u32 append_real_file(u64 inode_ptr, u32 is_write)
{
	struct scratch *scratch = get_scratch();
	struct ovl_layers layers = {};
	struct super_block *sb;
	struct inode *inode;

	if (!scratch)
		return 0;

	ovl_read_layers(&layers, (void *)inode_ptr);
	scratch->path_flags |= ovl_layer_flag(&layers);
	inode = ovl_real_inode(&layers, is_write);
	sb = BPF_CORE_READ(inode, i_sb);
	/* The layer may itself be an overlay. The kernel limits the stacking depth to two. */
	if (BPF_CORE_READ(sb, s_magic) == OVERLAYFS_SUPER_MAGIC) {
		ovl_read_layers(&layers, inode);
		inode = ovl_real_inode(&layers, is_write);
		sb = BPF_CORE_READ(inode, i_sb);
	}
	if (!sb)
		return 0;

	scratch->real_file.device = encode_dev(BPF_CORE_READ(sb, s_dev));
	scratch->real_file.inode = BPF_CORE_READ(inode, i_ino);
	return append_kernel_bytes(&scratch->real_file, sizeof(scratch->real_file));
}

/*
 * Returns an inode's generation number, which guards against inode number reuse. Overlayfs has no
 * generation numbers, so this uses the underlying inode's. The upper layer is preferred because it
 * gives the same result for the process that writes the file and the one that executes it.
 */
__noinline u32 inode_generation(u64 inode_ptr)
{
	struct inode *inode = (void *)inode_ptr;
	struct ovl_layers layers = {};

	for (u32 depth = 0;
	     depth < 2 && BPF_CORE_READ(inode, i_sb, s_magic) == OVERLAYFS_SUPER_MAGIC; depth++) {
		ovl_read_layers(&layers, inode);
		inode = ovl_real_inode(&layers, layers.upper);
	}
	return BPF_CORE_READ(inode, i_generation);
}

/*
 * Fills in `out` for the `path` that was just appended. `file` is NULL for a directory that isn't
 * open. Leaves the file's superblock in `scratch` for real_path.h.
 */
static __always_inline void fill_inode(struct file_object *out, struct scratch *scratch, u32 path,
				       struct inode *inode, struct file *file)
{
	void *head = read_head(scratch, inode);
	struct super_block *sb = HEAD_MEMBER(head, inode, i_sb);

	out->path = to_span(path);
	out->inode = HEAD_MEMBER(head, inode, i_ino);
	out->links = HEAD_MEMBER(head, inode, i_nlink);
	out->mode = HEAD_MEMBER(head, inode, i_mode);
	out->device = encode_dev(BPF_CORE_READ(sb, s_dev));
	out->filesystem_magic = BPF_CORE_READ(sb, s_magic);
	scratch->sb = sb;

	if (out->filesystem_magic == OVERLAYFS_SUPER_MAGIC)
		out->layer = to_span(append_real_file((u64)inode, is_write_only(file)));

	/* `append_path` and `append_real_file` return their flags in `path_flags`. */
	out->flags = FILE_PRESENT | scratch->path_flags;
}

static __always_inline u32 append_struct_path(const struct path *path)
{
	return append_path((u64)BPF_CORE_READ(path, dentry), (u64)BPF_CORE_READ(path, mnt));
}

/* Fills in `out` and appends the file's path. */
static __always_inline void fill_file(struct file_object *out, const struct path *path,
				      struct inode *inode, struct file *file)
{
	struct scratch *scratch = get_scratch();

	if (scratch && inode)
		fill_inode(out, scratch, append_struct_path(path), inode, file);
}

static __always_inline void fill_open_file(struct file_object *out, struct file *file)
{
	fill_file(out, &file->f_path, BPF_CORE_READ(file, f_inode), file);
}

/* Fills in `out` for a process's working or root directory. */
static __always_inline void fill_directory(struct file_object *out, const struct path *path)
{
	fill_file(out, path, BPF_CORE_READ(path, dentry, d_inode), NULL);
}

static __always_inline bool is_socket(struct file *file)
{
	return (BPF_CORE_READ(file, f_inode, i_mode) & S_IFMT) == S_IFSOCK;
}

/* Appends a Unix socket's address as a raw sockaddr_un. */
__noinline u32 append_unix_address(u64 unix_sock_ptr)
{
	struct scratch *scratch = get_scratch();
	struct unix_sock *sock = (void *)unix_sock_ptr;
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
		return pack_span(0, 0, true);

	BARRIER_VAR(start);
	BARRIER_VAR(length);
	if (bpf_probe_read_kernel(&scratch->bytes[FIXED_BYTES_MAX + start], length,
				  &address->name[0]))
		return pack_span(0, 0, true);
	scratch->tail_bytes = start + length;
	return pack_span(start, length, false);
}

#define AF_UNIX 1
#define AF_INET 2
#define AF_INET6 10
#define AF_NETLINK 16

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
	out->unix_local = to_span(append_unix_address(out->unix_self));
	if (out->unix_peer)
		out->unix_remote = to_span(append_unix_address(out->unix_peer));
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
