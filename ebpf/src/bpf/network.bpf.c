/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Socket calls: addresses from the kernel's socket and from the arguments. */
#include "user_memory.h"
#include "port_filter.h"

/* sizeof(struct sockaddr_un), the longest address. */
#define ADDRESS_BYTES_MAX 110
/* As many bytes as Falco keeps. */
#define DATA_BYTES_MAX 80

/* The address and the first buffer of a call, from any form of arguments. */
struct message {
	u64 address;
	u64 address_length;
	u64 data;
	u64 data_length;
};

struct user_msghdr {
	u64 name;
	u32 name_length;
	u32 padding;
	u64 iov;
	u64 iov_count;
};

struct compat_msghdr {
	u32 name;
	u32 name_length;
	u32 iov;
	u32 iov_count;
};

/* struct mmsghdr: a header, a 32-bit length and padding. */
#define MMSGHDR_BYTES 64
#define COMPAT_MMSGHDR_BYTES 32

static __always_inline void read_message_header(struct message *out, u64 at)
{
	struct user_msghdr header = {};
	u64 iov[2] = {};

	bpf_probe_read_user(&header, sizeof(header), (void *)at);
	out->address = header.name;
	out->address_length = header.name_length;
	if (!header.iov_count)
		return;
	bpf_probe_read_user(iov, sizeof(iov), (void *)header.iov);
	out->data = iov[0];
	out->data_length = iov[1];
}

static __always_inline void read_compat_message_header(struct message *out, u64 at)
{
	struct compat_msghdr header = {};
	u32 iov[2] = {};

	bpf_probe_read_user(&header, sizeof(header), (void *)at);
	out->address = header.name;
	out->address_length = header.name_length;
	if (!header.iov_count)
		return;
	bpf_probe_read_user(iov, sizeof(iov), (void *)(u64)header.iov);
	out->data = iov[0];
	out->data_length = iov[1];
}

/*
 * Finds the address and the data of a socket call, in its arguments or in its message header. The
 * plan has the position of each among the arguments, or a negative number if the call has none. A
 * call with PLAN_MANY, such as sendmmsg, has an array of headers, of which one is read.
 */
static __always_inline void read_arguments(struct message *out, struct scratch *scratch)
{
	struct call_plan *plan = &scratch->call.plan;
	u64 index = plan->flags & PLAN_MANY ? scratch->call.message_index : 0;

	if (plan->address >= 0) {
		out->address = argument_of(scratch, plan->address);
		out->address_length = argument_of(scratch, plan->address + 1);
		/* A call that receives passes a pointer to the length instead of the length. */
		if (plan->flags & PLAN_RECEIVES) {
			u32 length = 0;

			bpf_probe_read_user(&length, sizeof(length), (void *)out->address_length);
			out->address_length = length;
		}
	}

	if (plan->data >= 0) {
		out->data = argument_of(scratch, plan->data);
		out->data_length = argument_of(scratch, plan->data + 1);
	}

	if (plan->message < 0)
		return;
	if (scratch->call.header_flags & HEADER_COMPAT)
		read_compat_message_header(out, argument_of(scratch, plan->message) +
							index * COMPAT_MMSGHDR_BYTES);
	else
		read_message_header(out,
				    argument_of(scratch, plan->message) + index * MMSGHDR_BYTES);
}

/* Returns the transferred bytes of the current message. The kernel stores them after its header. */
static __always_inline u32 bytes_of_message(struct scratch *scratch)
{
	u64 at = argument_of(scratch, scratch->call.plan.message),
	    index = scratch->call.message_index;
	u32 length = 0;

	if (scratch->call.header_flags & HEADER_COMPAT)
		at += index * COMPAT_MMSGHDR_BYTES + COMPAT_MMSGHDR_BYTES - 4;
	else
		at += index * MMSGHDR_BYTES + MMSGHDR_BYTES - 8;
	bpf_probe_read_user(&length, sizeof(length), (void *)at);
	return length;
}

static __always_inline u64 at_most(u64 value, u64 limit)
{
	return value < limit ? value : limit;
}

/* Appends the address that the call names, and the first bytes of its data. */
static __always_inline void fill_message(struct network_record *record, struct scratch *scratch)
{
	struct message message = {};
	s64 result = scratch->call.result;
	u64 length;

	read_arguments(&message, scratch);
	if (is_ring_request(scratch) && scratch->call.submission.address.length)
		record->given = scratch->call.submission.address;
	else if (message.address)
		record->given = span_of(append_user_bytes(
			message.address, at_most(message.address_length, ADDRESS_BYTES_MAX)));

	/* A failed receive leaves the buffer unchanged. */
	if (result < 0 && (scratch->call.plan.flags & PLAN_RECEIVES))
		return;
	if (result >= 0 && (scratch->call.plan.flags & PLAN_MANY))
		result = bytes_of_message(scratch);
	length = result >= 0 ? at_most(message.data_length, result) : message.data_length;
	if (message.data)
		record->data =
			span_of(append_user_bytes(message.data, at_most(length, DATA_BYTES_MAX)));
}

/* Returns the open file of the socket. */
static __always_inline struct file *file_of_socket(struct scratch *scratch, s32 fd)
{
	struct sock *sock = (void *)scratch->call.connecting;

	if (scratch->call.plan.flags & PLAN_RESULT_SOCKET)
		return file_made(scratch);
	return sock ? BPF_CORE_READ(sock, sk_socket, file) : file_of_argument(scratch, fd);
}

__noinline int record_network(void)
{
	struct scratch *scratch = scratch_of_cpu();
	struct network_record *record;
	struct file *file;
	s32 fd = -1;

	if (!scratch)
		return 0;

	record = START_RECORD(network_record, scratch);
	fill_call_header(&record->header, scratch, RECORD_NETWORK);
	copy_arguments(record->arguments, scratch);

	if (scratch->call.plan.fd >= 0)
		fd = argument_of(scratch, scratch->call.plan.fd);
	record->fd = fd;
	fill_message(record, scratch);
	file = file_of_socket(scratch, fd);
	if (file && is_socket(file))
		fill_socket(&record->socket, file);

	if (is_filtered_by_ports(scratch, &record->socket))
		return 0;
	return emit(sizeof(*record), scratch->call.plan.class);
}

/* Maximum number of messages of one call in the kernel (UIO_MAXIOV). */
#define MESSAGES_MAX 1024

/* Writes a record for each message of sendmmsg or recvmmsg, or one record if the call failed. */
__noinline int record_messages(void)
{
	struct scratch *scratch = scratch_of_cpu();

	if (!scratch)
		return 0;
	for (u32 i = 0; i < MESSAGES_MAX; i++) {
		if (i && (s64)i >= scratch->call.result)
			break;
		scratch->call.message_index = i;
		record_network();
	}
	return 0;
}
