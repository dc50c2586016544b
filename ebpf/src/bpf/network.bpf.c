/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Socket syscalls. Addresses are read from both the kernel socket and the arguments. */
#include "user_memory.h"
#include "peer_cache.h"
#include "port_filter.h"

/* sizeof(struct sockaddr_un), the longest address. */
#define ADDRESS_BYTES_MAX 110
/* Matches Falco's snaplen. */
#define SNAPLEN 80

#define SOCK_DGRAM 2
#define SOCK_RAW 3
/* Set in `sk_userlocks` if the process chose the socket's port. */
#define SOCK_BINDPORT_LOCK 8
#define NR_BIND 49

/* A socket call's address and first data buffer, regardless of how they were passed. */
struct message {
	u64 address;
	u64 address_length;
	u64 data;
	u64 data_length;
	/* If set, the data buffer has yet to be read from this `struct iovec`. */
	u64 iovec;
};

struct user_msghdr {
	u64 msg_name;
	u32 msg_namelen;
	u32 padding;
	u64 msg_iov;
	u64 msg_iovlen;
};

struct compat_msghdr {
	u32 msg_name;
	u32 msg_namelen;
	u32 msg_iov;
	u32 msg_iovlen;
};

/* struct mmsghdr: a header, a 32-bit length and padding. */
#define MMSGHDR_BYTES 64
#define COMPAT_MMSGHDR_BYTES 32

static __always_inline void read_msghdr(struct message *out, u64 ptr)
{
	struct user_msghdr header = {};

	bpf_probe_read_user(&header, sizeof(header), (void *)ptr);
	out->address = header.msg_name;
	out->address_length = header.msg_namelen;
	out->iovec = header.msg_iovlen ? header.msg_iov : 0;
}

static __always_inline void read_compat_msghdr(struct message *out, u64 ptr)
{
	struct compat_msghdr header = {};

	bpf_probe_read_user(&header, sizeof(header), (void *)ptr);
	out->address = header.msg_name;
	out->address_length = header.msg_namelen;
	out->iovec = header.msg_iovlen ? header.msg_iov : 0;
}

static __always_inline void read_iovec(struct message *message, struct scratch *scratch)
{
	if (scratch->call.header_flags & HEADER_COMPAT) {
		u32 iov[2] = {};

		bpf_probe_read_user(iov, sizeof(iov), (void *)message->iovec);
		message->data = iov[0];
		message->data_length = iov[1];
	} else {
		u64 iov[2] = {};

		bpf_probe_read_user(iov, sizeof(iov), (void *)message->iovec);
		message->data = iov[0];
		message->data_length = iov[1];
	}
}

/*
 * Extracts a socket call's address and data from its arguments or message header. For PLAN_MMSG
 * calls such as sendmmsg, reads the header at `message_index`.
 */
static __always_inline void read_message_args(struct message *out, struct scratch *scratch)
{
	struct call_plan *plan = &scratch->call.plan;
	u64 index = plan->flags & PLAN_MMSG ? scratch->call.message_index : 0;

	if (plan->address >= 0) {
		u64 length_argument = syscall_arg(scratch, plan->address + 1);

		out->address = syscall_arg(scratch, plan->address);
		/* The kernel ignores the upper half of the register. */
		out->address_length = (u32)length_argument;
		/* Receive calls pass the length by pointer. */
		if (plan->flags & PLAN_RECEIVES) {
			u32 length = 0;

			bpf_probe_read_user(&length, sizeof(length), (void *)length_argument);
			out->address_length = length;
		}
	}

	if (plan->data >= 0) {
		out->data = syscall_arg(scratch, plan->data);
		out->data_length = syscall_arg(scratch, plan->data + 1);
	}

	if (plan->message < 0)
		return;
	if (scratch->call.header_flags & HEADER_COMPAT)
		read_compat_msghdr(out, syscall_arg(scratch, plan->message) +
						index * COMPAT_MMSGHDR_BYTES);
	else
		read_msghdr(out, syscall_arg(scratch, plan->message) + index * MMSGHDR_BYTES);
}

/* Returns the current message's byte count, which the kernel stores right after the header. */
static __always_inline u32 read_mmsg_len(struct scratch *scratch)
{
	u64 ptr = syscall_arg(scratch, scratch->call.plan.message),
	    index = scratch->call.message_index;
	u32 length = 0;

	if (scratch->call.header_flags & HEADER_COMPAT)
		ptr += index * COMPAT_MMSGHDR_BYTES + COMPAT_MMSGHDR_BYTES - 4;
	else
		ptr += index * MMSGHDR_BYTES + MMSGHDR_BYTES - 8;
	bpf_probe_read_user(&length, sizeof(length), (void *)ptr);
	return length;
}

static __always_inline u64 min_u64(u64 value, u64 limit)
{
	return value < limit ? value : limit;
}

/* Appends the call's address argument and the start of its payload. */
static __always_inline void fill_message(struct network_record *record, struct scratch *scratch,
					 struct message message)
{
	s64 result = scratch->call.result;
	u64 length;

	if (is_io_uring(scratch) && scratch->call.submission.address.length)
		record->raw = scratch->call.submission.address;
	else if (message.address)
		record->raw = to_span(append_user_bytes(
			message.address, min_u64(message.address_length, ADDRESS_BYTES_MAX)));

	/* A failed receive leaves the buffer unchanged. */
	if (result < 0 && (scratch->call.plan.flags & PLAN_RECEIVES))
		return;
	if (result >= 0 && (scratch->call.plan.flags & PLAN_MMSG))
		result = read_mmsg_len(scratch);
	if (message.iovec)
		read_iovec(&message, scratch);
	length = result >= 0 ? min_u64(message.data_length, result) : message.data_length;
	if (message.data)
		record->data = to_span(append_user_bytes(message.data, min_u64(length, SNAPLEN)));
}

static __always_inline struct file *socket_file(struct scratch *scratch, s32 fd)
{
	struct sock *sock = (void *)scratch->call.connecting_sock;

	if (scratch->call.plan.flags & PLAN_RESULT_SOCKET)
		return result_file(scratch);
	return sock ? BPF_CORE_READ(sock, sk_socket, file) : argument_file(scratch, fd);
}

/*
 * Returns true, and counts the message as filtered, if the rules need a new peer and this message
 * has none. Failed calls pass because a TCP Fast Open send connects despite EINPROGRESS.
 */
static __always_inline bool is_filtered_by_peer(struct scratch *scratch, s32 fd,
						const struct message *message)
{
	struct value_filter *filter;

	if (!scratch->call.plan.values || scratch->call.result < 0)
		return false;
	filter = get_filter(scratch);
	if (!filter || scratch->call.alternatives & ~filter->with_new_peer)
		return false;

	if (is_fast_open(scratch) || may_change_peer(fd, message->address, message->address_length))
		return false;
	count_filtered(FILTERED_VALUES);
	return true;
}

/* Returns whether the call successfully sent or received a datagram. */
static __always_inline bool transferred_datagram(const struct call *call,
						 const struct socket_object *socket)
{
	return (socket->kind == SOCK_DGRAM || socket->kind == SOCK_RAW) &&
	       (call->plan.data >= 0 || call->plan.message >= 0) && call->result >= 0;
}

static __always_inline bool has_chosen_port(struct file *file)
{
	struct socket *socket = BPF_CORE_READ(file, private_data);
	struct sock *sock = BPF_CORE_READ(socket, sk);

	return BPF_CORE_READ_BITFIELD_PROBED(sock, sk_userlocks) & SOCK_BINDPORT_LOCK;
}

__noinline int record_network(void)
{
	struct scratch *scratch = get_scratch();
	struct network_record *record;
	struct message message = {};
	struct file *file;
	s32 fd = -1;

	if (!scratch)
		return 0;

	if (scratch->call.plan.fd >= 0)
		fd = syscall_arg(scratch, scratch->call.plan.fd);
	read_message_args(&message, scratch);
	if (is_filtered_by_peer(scratch, fd, &message))
		return 0;

	record = START_RECORD(network_record, scratch);
	fill_syscall_header(&record->header, scratch, RECORD_NETWORK);
	copy_arguments(record->arguments, scratch);

	record->fd = fd;
	fill_message(record, scratch, message);
	file = socket_file(scratch, fd);
	if (file && is_socket(file))
		fill_socket(&record->socket, file);
	/* Like Falco, report port 0 if the process let the kernel pick one. */
	if (scratch->call.plan.number == NR_BIND && record->socket.present &&
	    !has_chosen_port(file))
		record->socket.local_port = 0;

	if (is_filtered_by_ports(scratch, &record->socket))
		return 0;

	forget_peer(record->socket.inode);
	if (emit(sizeof(*record), scratch->call.plan.class) &&
	    transferred_datagram(&scratch->call, &record->socket))
		cache_recorded_peer();
	return 0;
}

/* The kernel's limit on messages per syscall. */
#define UIO_MAXIOV 1024

/* Emits one record per sendmmsg or recvmmsg message, or a single record if the call failed. */
__noinline int record_mmsg(void)
{
	struct scratch *scratch = get_scratch();

	if (!scratch)
		return 0;
	for (u32 i = 0; i < UIO_MAXIOV; i++) {
		if (i && (s64)i >= scratch->call.result)
			break;
		scratch->call.message_index = i;
		record_network();
	}
	return 0;
}
