/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Records the current process's file descriptors. This has to happen in the kernel because
 * short-lived commands exit before user space can read /proc.
 */
#pragma once

#include "user_memory.h"

/* Like Falco, count at most 4096 descriptors. */
#define FD_BITMAP_WORDS_MAX 64

static __always_inline void fill_file_or_socket(struct file_object *out,
						struct socket_object *socket, struct file *file)
{
	if (file && is_socket(file))
		fill_socket(socket, file);
	else if (file)
		fill_open_file(out, file);
}

/* Appends a descriptor's file or socket, or a zeroed `file_object` if the descriptor is closed. */
__noinline u32 append_stdio_fd(s32 fd)
{
	struct scratch *scratch = get_scratch();
	u32 start;

	if (!scratch)
		return 0;

	start = scratch->tail_bytes;
	__builtin_memset(&scratch->stdio_file, 0, sizeof(scratch->stdio_file));
	__builtin_memset(&scratch->stdio_socket, 0, sizeof(scratch->stdio_socket));
	fill_file_or_socket(&scratch->stdio_file, &scratch->stdio_socket, fd_to_file(fd));

	if (scratch->stdio_socket.present)
		return append_kernel_bytes(&scratch->stdio_socket, sizeof(scratch->stdio_socket));

	/* Give up the path if it could crowd out the streams' types. */
	if (scratch->tail_bytes > TAIL_START_MAX) {
		scratch->tail_bytes = start;
		scratch->stdio_file.path = to_span(pack_span(0, 0, true));
		scratch->stdio_file.layer = to_span(0);
	}
	return append_kernel_bytes(&scratch->stdio_file, sizeof(scratch->stdio_file));
}

/* Counts the open file descriptors below 4096. */
__noinline u32 count_open_fds(void)
{
	struct fdtable *fdt = BPF_CORE_READ(current_task(), files, fdt);
	unsigned long *bitmap = BPF_CORE_READ(fdt, open_fds);
	u32 words = BPF_CORE_READ(fdt, max_fds) / 64, count = 0;

	for (u32 i = 0; i < FD_BITMAP_WORDS_MAX && i < words; i++) {
		u64 word = 0;

		read_kernel(&word, sizeof(word), &bitmap[i]);
		count += __builtin_popcountll(word);
	}
	return count;
}

/* Appends an `inherited_descriptor` with the descriptor's file or socket type. */
__noinline u32 append_fd_type(s32 fd)
{
	struct scratch *scratch = get_scratch();
	struct file *file = fd_to_file(fd);
	struct inherited_descriptor *out;
	struct dentry *dentry;
	struct socket *socket;

	if (!scratch || !file)
		return 0;

	out = &scratch->inherited;
	*out = (struct inherited_descriptor){ .number = fd,
					      .mode = BPF_CORE_READ(file, f_inode, i_mode) };

	if ((out->mode & S_IFMT) == S_IFSOCK) {
		socket = BPF_CORE_READ(file, private_data);
		out->family = BPF_CORE_READ(socket, sk, __sk_common.skc_family);
	} else {
		/*
		 * An anonymous file, such as an eventfd, is its own parent. Its name identifies its
		 * type.
		 */
		dentry = BPF_CORE_READ(file, f_path.dentry);
		if (BPF_CORE_READ(dentry, d_parent) == dentry)
			bpf_probe_read_kernel_str(out->name, sizeof(out->name),
						  BPF_CORE_READ(dentry, d_name.name));
	}

	return append_kernel_bytes(out, sizeof(*out));
}

/* Appends the types of descriptors 3 through 63. Most programs don't inherit any. */
__noinline u32 append_inherited_fds(void)
{
	struct scratch *scratch = get_scratch();
	u64 bitmap = 0;
	u32 start;

	if (!scratch)
		return 0;

	start = scratch->tail_bytes;
	read_kernel(&bitmap, sizeof(bitmap), BPF_CORE_READ(current_task(), files, fdt, open_fds));
	for (int fd = STANDARD_STREAMS; fd < 64 && bitmap >> fd; fd++)
		if (bitmap >> fd & 1)
			append_fd_type(fd);

	return pack_span(start, scratch->tail_bytes - start, false);
}

/*
 * Records the standard streams and the number of open descriptors. Call this last so that long
 * standard stream paths can't crowd out the record's other strings.
 */
static __always_inline void fill_descriptors(struct descriptors *out)
{
	for (int fd = 0; fd < STANDARD_STREAMS; fd++)
		out->streams[fd] = to_span(append_stdio_fd(fd));
	out->count = count_open_fds();
}

/*
 * Returns whether the syscall redirected stdin, stdout or stderr. Always false if no rule depends
 * on the standard streams.
 */
static __always_inline bool redirects_stdio(struct scratch *scratch)
{
	return scratch->call.plan.flags & PLAN_DESCRIPTORS &&
	       (u64)scratch->call.result < STANDARD_STREAMS && !is_io_uring(scratch);
}
