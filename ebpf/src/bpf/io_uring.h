/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* io_uring opcodes, argument decoding and pending request maps. */
#pragma once

#include "user_memory.h"

/* The UAPI opcodes that have syscall equivalents. */
enum io_uring_op {
	IORING_OP_SENDMSG = 9,
	IORING_OP_RECVMSG = 10,
	IORING_OP_ACCEPT = 13,
	IORING_OP_CONNECT = 16,
	IORING_OP_OPENAT = 18,
	IORING_OP_SEND = 26,
	IORING_OP_RECV = 27,
	IORING_OP_OPENAT2 = 28,
	IORING_OP_SPLICE = 30,
	IORING_OP_SHUTDOWN = 34,
	IORING_OP_RENAMEAT = 35,
	IORING_OP_UNLINKAT = 36,
	IORING_OP_MKDIRAT = 37,
	IORING_OP_SYMLINKAT = 38,
	IORING_OP_LINKAT = 39,
	IORING_OP_FSETXATTR = 41,
	IORING_OP_SETXATTR = 42,
	IORING_OP_SOCKET = 45,
	IORING_OP_SEND_ZC = 47,
	IORING_OP_SENDMSG_ZC = 48,
	IORING_OP_FIXED_FD_INSTALL = 54,
	IORING_OP_FTRUNCATE = 55,
	IORING_OP_BIND = 56,
	IORING_OP_LISTEN = 57,
};

/* Must exceed the highest opcode (62 as of 6.18). */
#define URING_OPCODES_MAX 128
/* Don't post a CQE on success (IOSQE_CQE_SKIP_SUCCESS). */
#define REQ_F_CQE_SKIP (1U << 6)
/* The descriptor is an index into the ring's registered files (IOSQE_FIXED_FILE). */
#define REQ_F_FIXED_FILE (1U << 0)
/* The kernel allocates a fixed file slot and returns its index as the result. */
#define IORING_FILE_INDEX_ALLOC ((u32) - 1)
#define IORING_SETUP_SQPOLL (1U << 1)
/* sizeof(struct sockaddr_storage) */
#define SOCKADDR_BYTES_MAX 128
/* The low bits of a registered file table entry are flags. */
#define FIXED_FILE_PTR_MASK (~7UL)

/* Maps each opcode to the equivalent native syscall number, or COMPAT_NONE if not captured. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, URING_OPCODES_MAX);
	__type(key, u32);
	__type(value, u16);
} ring_operations SEC(".maps");

/* A request's strings are stored inline up to this size, and in `long_strings` otherwise. */
#define INLINE_STRINGS_BYTES 512
/* The worst case: two paths, each with its base directory. */
#define LONG_STRINGS_BYTES (4 * STRING_BYTES_MAX)

struct pending_request {
	u64 ring;
	u64 user_data;
	/* Whether a result has already been recorded. More may follow. */
	u64 has_result;
	struct call call;
	u8 strings[INLINE_STRINGS_BYTES];
};

/*
 * The application-assigned request ID. Some tracepoints identify a request only by this ID, but it
 * can't be trusted: an application can reuse an ID or post completions with an arbitrary one.
 */
struct request_id {
	u64 ring;
	u64 user_data;
};

/*
 * Pending requests, keyed by address. If the map is full, a new request is immediately recorded as
 * successful, so the result is lost but the event isn't.
 */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 8192);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, u64);
	__type(value, struct pending_request);
} requests SEC(".maps");

/* Maps request IDs to keys in `requests`. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 8192);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct request_id);
	__type(value, u64);
} requests_by_id SEC(".maps");

struct long_strings {
	u8 bytes[LONG_STRINGS_BYTES];
};

/* Strings that exceed INLINE_STRINGS_BYTES, keyed by request address. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 256);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, u64);
	__type(value, struct long_strings);
} long_strings SEC(".maps");

/* Scratch space for a `struct pending_request`, which is too large for the stack. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, u32);
	__type(value, struct pending_request);
} request_scratch SEC(".maps");

/* Returns a pointer to the kernel's copy of a request's path. */
#define REQUEST_FILENAME(type, request, member)                             \
	(bpf_core_type_exists(struct delayed_filename)                      \
		 ? (u64)BPF_CORE_READ((struct type##___delayed *)(request), \
				      member.__incomplete_filename, name)   \
		 : (u64)BPF_CORE_READ(request, member, name))

static __always_inline void decode_open(struct call *call, struct io_open *open)
{
	call->arguments[0] = BPF_CORE_READ(open, dfd);
	call->arguments[1] = REQUEST_FILENAME(io_open, open, filename);
	call->arguments[2] = BPF_CORE_READ(open, how.flags) & ~convert_open_flags(O_LARGEFILE);
	call->arguments[3] = BPF_CORE_READ(open, how.mode);
	call->submission.resolve = BPF_CORE_READ(open, how.resolve);
	call->submission.file_slot = BPF_CORE_READ(open, file_slot);
	/* The kernel has already parsed openat2's `struct open_how`. */
	call->plan.open_how = ARGUMENT_NONE;
	call->plan.open_flags = 2;
	call->plan.open_mode = 3;
}

static __always_inline void decode_unlink(struct call *call, struct io_unlink *unlink)
{
	call->arguments[0] = BPF_CORE_READ(unlink, dfd);
	call->arguments[1] = REQUEST_FILENAME(io_unlink, unlink, filename);
	call->arguments[2] = BPF_CORE_READ(unlink, flags);
}

static __always_inline void decode_mkdir(struct call *call, struct io_mkdir *mkdir)
{
	call->arguments[0] = BPF_CORE_READ(mkdir, dfd);
	call->arguments[1] = REQUEST_FILENAME(io_mkdir, mkdir, filename);
	call->arguments[2] = BPF_CORE_READ(mkdir, mode);
}

static __always_inline void decode_rename(struct call *call, struct io_rename *rename)
{
	call->arguments[0] = BPF_CORE_READ(rename, old_dfd);
	call->arguments[1] = REQUEST_FILENAME(io_rename, rename, oldpath);
	call->arguments[2] = BPF_CORE_READ(rename, new_dfd);
	call->arguments[3] = REQUEST_FILENAME(io_rename, rename, newpath);
	call->arguments[4] = BPF_CORE_READ(rename, flags);
}

static __always_inline void decode_link(struct call *call, struct io_link *link)
{
	call->arguments[0] = BPF_CORE_READ(link, old_dfd);
	call->arguments[1] = REQUEST_FILENAME(io_link, link, oldpath);
	call->arguments[2] = BPF_CORE_READ(link, new_dfd);
	call->arguments[3] = REQUEST_FILENAME(io_link, link, newpath);
	call->arguments[4] = BPF_CORE_READ(link, flags);
}

static __always_inline void decode_symlink(struct call *call, struct io_link *link)
{
	call->arguments[0] = REQUEST_FILENAME(io_link, link, oldpath);
	call->arguments[1] = BPF_CORE_READ(link, new_dfd);
	call->arguments[2] = REQUEST_FILENAME(io_link, link, newpath);
}

static __always_inline void decode_socket(struct call *call, struct io_socket *socket)
{
	call->arguments[0] = BPF_CORE_READ(socket, domain);
	call->arguments[1] = BPF_CORE_READ(socket, type);
	call->arguments[2] = BPF_CORE_READ(socket, protocol);
	call->submission.file_slot = BPF_CORE_READ(socket, file_slot);
}

static __always_inline void decode_accept(struct call *call, struct io_accept *accept)
{
	call->arguments[1] = (u64)BPF_CORE_READ(accept, addr);
	call->arguments[2] = (u64)BPF_CORE_READ(accept, addr_len);
	call->arguments[3] = BPF_CORE_READ(accept, flags);
	call->submission.file_slot = BPF_CORE_READ(accept, file_slot);
}

static __always_inline void decode_connect(struct call *call, struct io_connect *connect)
{
	call->arguments[1] = (u64)BPF_CORE_READ(connect, addr);
	call->arguments[2] = BPF_CORE_READ(connect, addr_len);
}

static __always_inline void decode_setxattr(struct call *call, struct io_xattr *xattr, u8 opcode)
{
	if (opcode == IORING_OP_SETXATTR)
		call->arguments[0] = REQUEST_FILENAME(io_xattr, xattr, filename);
	call->arguments[1] = (u64)&BPF_CORE_READ(xattr, ctx.kname)->name[0];
}

static __always_inline void decode_splice(struct call *call, struct io_splice *splice)
{
	/* The request's descriptor is the output, which is splice(2)'s third argument. */
	call->arguments[2] = call->arguments[0];
	call->arguments[0] = BPF_CORE_READ(splice, splice_fd_in);
	call->arguments[4] = BPF_CORE_READ(splice, len);
	call->arguments[5] = BPF_CORE_READ(splice, flags);
}

static __always_inline void decode_send_recv(struct call *call, struct io_sr_msg *sr)
{
	call->arguments[1] = (u64)BPF_CORE_READ(sr, buf);
	call->arguments[2] = BPF_CORE_READ(sr, len);
	call->arguments[3] = BPF_CORE_READ(sr, msg_flags);
}

static __always_inline void decode_sendmsg_recvmsg(struct call *call, struct io_sr_msg *sr)
{
	call->arguments[1] = (u64)BPF_CORE_READ(sr, buf);
	call->arguments[2] = BPF_CORE_READ(sr, msg_flags);
}

/* Translates the request's fields into the equivalent syscall's arguments. */
__noinline int decode_request(u64 request_ptr)
{
	struct scratch *scratch = get_scratch();
	struct io_kiocb *request = (void *)request_ptr;
	struct call *call;

	if (!scratch)
		return 0;

	call = &scratch->call;
	__builtin_memset(call->arguments, 0, sizeof(call->arguments));
	__builtin_memset(&call->submission, 0, sizeof(call->submission));
	call->arguments[0] = BPF_CORE_READ(request, cqe.fd);

	switch (BPF_CORE_READ(request, opcode)) {
	case IORING_OP_OPENAT:
	case IORING_OP_OPENAT2:
		decode_open(call, (void *)request);
		break;
	case IORING_OP_UNLINKAT:
		decode_unlink(call, (void *)request);
		break;
	case IORING_OP_MKDIRAT:
		decode_mkdir(call, (void *)request);
		break;
	case IORING_OP_RENAMEAT:
		decode_rename(call, (void *)request);
		break;
	case IORING_OP_LINKAT:
		decode_link(call, (void *)request);
		break;
	case IORING_OP_SYMLINKAT:
		decode_symlink(call, (void *)request);
		break;
	case IORING_OP_SOCKET:
		decode_socket(call, (void *)request);
		break;
	case IORING_OP_ACCEPT:
		decode_accept(call, (void *)request);
		break;
	case IORING_OP_CONNECT:
		decode_connect(call, (void *)request);
		break;
	case IORING_OP_SEND:
	case IORING_OP_SEND_ZC:
	case IORING_OP_RECV:
		decode_send_recv(call, (void *)request);
		break;
	case IORING_OP_SENDMSG:
	case IORING_OP_SENDMSG_ZC:
	case IORING_OP_RECVMSG:
		decode_sendmsg_recvmsg(call, (void *)request);
		break;
	case IORING_OP_SETXATTR:
	case IORING_OP_FSETXATTR:
		decode_setxattr(call, (void *)request, BPF_CORE_READ(request, opcode));
		break;
	case IORING_OP_SPLICE:
		decode_splice(call, (void *)request);
		break;
	case IORING_OP_LISTEN:
		if (bpf_core_type_exists(struct io_listen))
			call->arguments[1] = BPF_CORE_READ((struct io_listen *)request, backlog);
		break;
	case IORING_OP_SHUTDOWN:
		call->arguments[1] = BPF_CORE_READ((struct io_shutdown *)request, how);
		break;
	case IORING_OP_FTRUNCATE:
		if (bpf_core_type_exists(struct io_ftrunc))
			call->arguments[1] = BPF_CORE_READ((struct io_ftrunc *)request, len);
		break;
	default:
		break;
	}
	return 0;
}

/*
 * Appends a request's destination address from user memory. As with a syscall, this is racy: the
 * application can change the address before the kernel copies it.
 */
static __always_inline u32 append_user_sockaddr(u64 request_ptr)
{
	struct io_sr_msg___addressed *sr = (void *)request_ptr;
	u32 length;

	if (!bpf_core_field_exists(sr->addr))
		return 0;
	length = BPF_CORE_READ(sr, addr_len);
	/* The kernel rejects longer addresses. */
	if (length > SOCKADDR_BYTES_MAX)
		return 0;
	return append_user_bytes((u64)BPF_CORE_READ(sr, addr), length);
}

/*
 * Appends the destination address of a SEND or SEND_ZC request, preferring the kernel's copy. Does
 * nothing for other opcodes.
 */
__noinline u32 append_request_sockaddr(u64 request_ptr)
{
	struct scratch *scratch = get_scratch();
	struct io_kiocb *request = (void *)request_ptr;
	struct io_async_msghdr *header;
	u32 start, length;
	u8 opcode;

	if (!scratch)
		return 0;

	opcode = BPF_CORE_READ(request, opcode);
	if (opcode != IORING_OP_SEND && opcode != IORING_OP_SEND_ZC)
		return 0;

	header = BPF_CORE_READ(request, async_data);
	if (!header || !BPF_CORE_READ(header, msg.msg_name))
		return append_user_sockaddr(request_ptr);
	length = BPF_CORE_READ(header, msg.msg_namelen);
	start = scratch->tail_bytes;
	if (!length || length > SOCKADDR_BYTES_MAX || start > TAIL_START_MAX)
		return 0;

	if (bpf_probe_read_kernel(&scratch->bytes[FIXED_BYTES_MAX + start], length, &header->addr))
		return 0;
	scratch->tail_bytes = start + length;
	return pack_span(start, length, false);
}

/* Returns the ring's registered file at index `slot`. */
static __always_inline struct file *lookup_fixed_file(struct io_ring_ctx *ring, u32 slot)
{
	struct io_ring_ctx___slots *legacy = (void *)ring;
	struct io_rsrc_node **nodes, *node = NULL;
	unsigned long *files, entry = 0;

	if (bpf_core_field_exists(ring->file_table.data)) {
		nodes = BPF_CORE_READ(ring, file_table.data.nodes);
		if (slot >= BPF_CORE_READ(ring, file_table.data.nr))
			return NULL;
		bpf_probe_read_kernel(&node, sizeof(node), &nodes[slot]);
		entry = BPF_CORE_READ(node, file_ptr);
	} else if (bpf_core_field_exists(legacy->file_table.files)) {
		files = BPF_CORE_READ(legacy, file_table.files);
		if (slot >= BPF_CORE_READ(legacy, nr_user_files))
			return NULL;
		/* Up to 6.12 the entry is the pointer itself. */
		bpf_probe_read_kernel(&entry, sizeof(entry), &files[slot]);
	}
	return (struct file *)(entry & FIXED_FILE_PTR_MASK);
}
