/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Gives the handlers uniform access to the arguments, paths, files and caller of a syscall or
 * io_uring request.
 */
#pragma once

#include "task.h"

static __always_inline bool is_relative(struct scratch *scratch, struct span raw)
{
	u32 offset = raw.offset;

	if (!(raw.length & ~SPAN_TRUNCATED))
		return true;
	if (offset > TAIL_START_MAX)
		return false;
	return scratch->bytes[FIXED_BYTES_MAX + offset] != '/';
}

/* Appends the path of `directory_fd`, or of the working directory for AT_FDCWD. */
__noinline u32 append_directory(s32 directory_fd)
{
	struct fs_struct *fs = BPF_CORE_READ(current_task(), fs);
	const struct path *path = &fs->pwd;

	if (directory_fd != AT_FDCWD) {
		struct file *file = fd_to_file(directory_fd);

		if (!file)
			return pack_span(0, 0, true);
		path = &file->f_path;
	}
	return append_struct_path(path);
}

static __always_inline u64 syscall_arg(struct scratch *scratch, s8 position)
{
	return scratch->call.arguments[position & 7];
}

static __always_inline bool is_io_uring(struct scratch *scratch)
{
	return scratch->call.header_flags & HEADER_IO_URING;
}

/*
 * Appends a string argument. Syscall strings are in user memory, whereas io_uring strings have
 * already been copied into the kernel.
 */
static __always_inline struct span append_string_arg(struct scratch *scratch, u64 address)
{
	return to_span(is_io_uring(scratch) ? append_kernel_str(address)
					    : append_str(scratch, address, false));
}

/*
 * Copies a path and, if it's relative, its base directory. `directory` and `path` are argument
 * positions. The base directory is omitted if `directory` is ARGUMENT_NONE.
 */
static __always_inline void copy_path_arg(struct user_path *out, struct scratch *scratch,
					  s8 directory, s8 path)
{
	out->directory_fd = directory >= 0 ? (s32)syscall_arg(scratch, directory) : AT_FDCWD;
	if (path < 0)
		return;
	out->flags = USER_PATH_PRESENT;
	out->raw = append_string_arg(scratch, syscall_arg(scratch, path));
	if (directory == ARGUMENT_NONE || !is_relative(scratch, out->raw))
		return;
	out->flags |= USER_PATH_RELATIVE;
	out->directory = to_span(append_directory(out->directory_fd));
}

static __always_inline void fill_first_path(struct user_path *out, struct scratch *scratch)
{
	if (is_io_uring(scratch))
		*out = scratch->call.submission.paths[0];
	else
		copy_path_arg(out, scratch, scratch->call.plan.first_directory,
			      scratch->call.plan.first_path);
}

static __always_inline void fill_second_path(struct user_path *out, struct scratch *scratch)
{
	if (is_io_uring(scratch))
		*out = scratch->call.submission.paths[1];
	else
		copy_path_arg(out, scratch, scratch->call.plan.second_directory,
			      scratch->call.plan.second_path);
}

/* Copies the call's string argument, if it has one. */
static __always_inline struct span copy_string_arg(struct scratch *scratch)
{
	if (is_io_uring(scratch))
		return scratch->call.submission.text;
	if (scratch->call.plan.text < 0)
		return to_span(0);
	return to_span(append_user_str(syscall_arg(scratch, scratch->call.plan.text)));
}

/* Returns the open file for a file descriptor argument. */
static __always_inline struct file *argument_file(struct scratch *scratch, s32 fd)
{
	return is_io_uring(scratch) ? (struct file *)scratch->call.submission.file : fd_to_file(fd);
}

/* Returns the open file for the descriptor that the call returned. */
static __always_inline struct file *result_file(struct scratch *scratch)
{
	return is_io_uring(scratch) ? (struct file *)scratch->call.submission.created_file
				    : fd_to_file(scratch->call.result);
}

/* An io_uring request can complete in any task, so attribute it to the submitter. */
static __always_inline void fill_submitter(struct record_header *header,
					   const struct submission *submission)
{
	header->started_boot_ns = submission->started_boot_ns;
	header->pid = submission->pid;
	header->tid = submission->tid;
	header->uid = submission->uid;
	header->gid = submission->gid;
}

static __always_inline void fill_syscall_header(struct record_header *header,
						struct scratch *scratch, u16 kind)
{
	fill_header(header, kind, scratch->call.plan.class, scratch->call.plan.number,
		    scratch->call.result);
	header->flags = scratch->call.header_flags;
	if (!is_io_uring(scratch))
		return;
	fill_submitter(header, &scratch->call.submission);
	scratch->tail_bytes = scratch->call.submission.tail_bytes;
}

static __always_inline void copy_arguments(u64 *out, struct scratch *scratch)
{
	__builtin_memcpy(out, scratch->call.arguments, 6 * sizeof(u64));
}
