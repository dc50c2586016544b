/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Records the descriptors of the current process. They are read in the kernel, because a short
 * command exits before user space could read them from /proc.
 */
#pragma once

#include "user_memory.h"

/* Descriptors are counted up to 4096, as in Falco. */
#define DESCRIPTOR_WORDS_MAX 64

static __always_inline void fill_descriptor(struct file_object *out, struct socket_object *socket,
					    struct file *file)
{
	if (file && is_socket(file))
		fill_socket(socket, file);
	else if (file)
		fill_open_file(out, file);
}

/* Appends the file or socket of a descriptor. A closed descriptor gives a zeroed `file_object`. */
__noinline u32 append_stream(s32 number)
{
	struct scratch *scratch = scratch_of_cpu();

	if (!scratch)
		return 0;

	__builtin_memset(&scratch->stream_file, 0, sizeof(scratch->stream_file));
	__builtin_memset(&scratch->stream_socket, 0, sizeof(scratch->stream_socket));
	fill_descriptor(&scratch->stream_file, &scratch->stream_socket, file_of_fd(number));

	if (scratch->stream_socket.present)
		return append_kernel_bytes(&scratch->stream_socket, sizeof(scratch->stream_socket));
	return append_kernel_bytes(&scratch->stream_file, sizeof(scratch->stream_file));
}

/* Returns the number of open descriptors: the bits that are set in the kernel's `open_fds`. */
__noinline u32 count_descriptors(void)
{
	struct fdtable *table = BPF_CORE_READ(current_task(), files, fdt);
	unsigned long *open = BPF_CORE_READ(table, open_fds);
	u32 words = BPF_CORE_READ(table, max_fds) / 64, count = 0;

	for (u32 i = 0; i < DESCRIPTOR_WORDS_MAX && i < words; i++) {
		u64 word = 0;

		read_kernel(&word, sizeof(word), &open[i]);
		count += __builtin_popcountll(word);
	}
	return count;
}

/* Appends an `inherited_descriptor` that tells which type of file or socket a descriptor is. */
__noinline u32 append_descriptor_type(s32 number)
{
	struct scratch *scratch = scratch_of_cpu();
	struct file *file = file_of_fd(number);
	struct inherited_descriptor *out;
	struct dentry *dentry;
	struct socket *socket;

	if (!scratch || !file)
		return 0;

	out = &scratch->inherited;
	*out = (struct inherited_descriptor){ .number = number,
					      .mode = BPF_CORE_READ(file, f_inode, i_mode) };

	if ((out->mode & S_IFMT) == S_IFSOCK) {
		socket = BPF_CORE_READ(file, private_data);
		out->family = BPF_CORE_READ(socket, sk, __sk_common.skc_family);
	} else {
		/* An anonymous file, such as an eventfd, is its own parent and has a name. */
		dentry = BPF_CORE_READ(file, f_path.dentry);
		if (BPF_CORE_READ(dentry, d_parent) == dentry)
			bpf_probe_read_kernel_str(out->name, sizeof(out->name),
						  BPF_CORE_READ(dentry, d_name.name));
	}

	return append_kernel_bytes(out, sizeof(*out));
}

/* Appends the types of the descriptors 3 to 63. Most programs inherit none. */
__noinline u32 append_inherited(void)
{
	struct scratch *scratch = scratch_of_cpu();
	u64 open = 0;
	u32 start;

	if (!scratch)
		return 0;

	start = scratch->tail_bytes;
	read_kernel(&open, sizeof(open), BPF_CORE_READ(current_task(), files, fdt, open_fds));
	for (int number = STANDARD_STREAMS; number < 64 && open >> number; number++)
		if (open >> number & 1)
			append_descriptor_type(number);

	return span_value(start, scratch->tail_bytes - start, false);
}

/*
 * Records the descriptors of the process. Call this last, so that long paths of the standard
 * streams cannot use up the space for the other texts of the record.
 */
static __always_inline void fill_descriptors(struct descriptors *out)
{
	for (int number = 0; number < STANDARD_STREAMS; number++)
		out->streams[number] = span_of(append_stream(number));
	out->count = count_descriptors();
}

/* Returns whether the call has replaced a standard stream, and the rules need to know. */
static __always_inline bool changes_streams(struct scratch *scratch)
{
	return scratch->call.plan.flags & PLAN_DESCRIPTORS &&
	       (u64)scratch->call.result < STANDARD_STREAMS && !is_ring_request(scratch);
}
