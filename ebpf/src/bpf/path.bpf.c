/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Syscalls that take one or two paths. */
#include "entry.h"
#include "rename_target.h"

/*
 * Fills in the `file_object` at `file_offset` in the scratch buffer. `plan.fd` selects the
 * file: a descriptor argument, or the working or root directory at syscall exit.
 */
__noinline int fill_target_file(u64 file_offset)
{
	struct scratch *scratch = get_scratch();
	struct fs_struct *fs = BPF_CORE_READ(current_task(), fs);
	struct file_object *out;
	struct file *file;
	s8 source;

	if (!scratch || file_offset > FIXED_BYTES_MAX - sizeof(*out))
		return 0;

	out = (struct file_object *)&scratch->bytes[file_offset];
	source = scratch->call.plan.fd;
	if (source == FILE_CWD) {
		fill_directory(out, &fs->pwd);
	} else if (source == FILE_ROOT) {
		fill_directory(out, &fs->root);
	} else if (source >= 0) {
		file = argument_file(scratch, syscall_arg(scratch, source));
		if (file)
			fill_open_file(out, file);
	}
	return 0;
}

/* Offset of a record's `file` field in the scratch buffer. */
#define FILE_FIELD_OFFSET(type) \
	(FIXED_BYTES_MAX - sizeof(struct type) + offsetof(struct type, file))

__noinline u32 append_root_directory(void)
{
	return append_struct_path(&BPF_CORE_READ(current_task(), fs)->root);
}

/* NULL doesn't count, because it's a valid argument to calls such as mount. */
static __always_inline void flag_if_unreadable(struct user_path *path, struct scratch *scratch,
					       s8 position)
{
	if (path->raw.length & SPAN_TRUNCATED && path_address(scratch, position))
		path->flags |= USER_PATH_UNREADABLE;
}

__noinline int record_path(void)
{
	struct scratch *scratch = get_scratch();
	struct path_record *record;
	struct call_plan *plan;
	u32 first, second;

	if (!scratch)
		return 0;

	plan = &scratch->call.plan;
	record = START_RECORD(path_record, scratch);
	fill_syscall_header(&record->header, scratch, RECORD_PATH);
	copy_arguments(record->arguments, scratch);
	fill_first_path(&record->first, scratch);
	fill_second_path(&record->second, scratch);
	flag_if_unreadable(&record->first, scratch, plan->first_path);
	flag_if_unreadable(&record->second, scratch, plan->second_path);
	fill_target_file(FILE_FIELD_OFFSET(path_record));
	record->text = copy_string_arg(scratch);
	record->had_target = take_rename_target(scratch, record->second.raw);
	if (plan->first_path >= 0)
		record->root = to_span(append_root_directory());

	first = span_to_u32(record->first.raw);
	second = span_to_u32(record->second.raw);
	emit(sizeof(*record), plan->class);
	if (plan->flags & PLAN_COMPARE_PATHS && !is_io_uring(scratch))
		compare_paths(first, second);
	return 0;
}
