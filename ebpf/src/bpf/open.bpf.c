/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* The `open` syscall family. Records both the path argument and the file that was opened. */
#include "ownership.h"
#include "real_path.h"
#include "rename_target.h"
#include "reserve.h"

#define O_CREAT 0100
#define O_EXCL 0200
#define O_NOCTTY 0400
#define O_TRUNC 01000
#define O_CLOEXEC 02000000
#define __O_TMPFILE 020000000
/* An open file doesn't show whether these flags were requested. */
#define FORGOTTEN_FLAGS (O_CREAT | O_EXCL | O_NOCTTY | O_TRUNC | O_LARGEFILE | O_CLOEXEC)

struct user_open_how {
	u64 flags;
	u64 mode;
	u64 resolve;
};

static __always_inline void fill_open_flags(struct open_record *record, struct scratch *scratch)
{
	struct call_plan *plan = &scratch->call.plan;
	struct user_open_how how = {};

	if (plan->open_how >= 0) {
		bpf_probe_read_user(&how, sizeof(how),
				    (void *)syscall_arg(scratch, plan->open_how));
		record->resolve = how.resolve;
	} else {
		if (plan->open_flags >= 0)
			how.flags = syscall_arg(scratch, plan->open_flags);
		if (plan->open_mode >= 0)
			how.mode = syscall_arg(scratch, plan->open_mode);
	}
	if (is_io_uring(scratch))
		record->resolve = scratch->call.submission.resolve;
	record->flags = convert_open_flags(how.flags);
	record->mode = how.mode;
}

/*
 * Corrects openat2's flags and mode from the opened file. They were read from user memory, which
 * another thread may have changed since the kernel copied it.
 */
static __always_inline void verify_open_how(struct open_record *record, struct file *file)
{
	u32 kept = convert_open_flags(BPF_CORE_READ(file, f_flags)) & ~FORGOTTEN_FLAGS;
	bool is_stored = (record->file.mode & S_IFMT) == S_IFREG &&
			 record->file.filesystem_magic != PROC_SUPER_MAGIC;

	record->flags = kept | (record->flags & FORGOTTEN_FLAGS) | (record->created ? O_CREAT : 0);
	if (record->flags & __O_TMPFILE || record->created)
		record->mode |= record->file.mode & ~S_IFMT;
	else if (is_stored && !BPF_CORE_READ(file, f_inode, i_size))
		record->truncation_unknown = true;
}

static __always_inline bool has_shared_fdtable(void)
{
	if (HAS_TASK_BTF)
		return bpf_get_current_task_btf()->files->count.counter > 1;
	return BPF_CORE_READ(current_task(), files, count.counter) > 1;
}

/*
 * Returns whether a file has exactly one reference, as a newly opened file should. Any other count
 * suggests that another thread raced with the open and replaced the descriptor (more than one) or
 * closed it (zero).
 */
static __always_inline bool has_one_reference(struct file *file)
{
	if (bpf_core_field_exists(file->f_ref))
		return BPF_CORE_READ(file, f_ref.refcnt.counter) == 0;
	return BPF_CORE_READ((struct file___counted *)file, f_count.counter) == 1;
}

static __always_inline bool may_be_replaced(struct file *file)
{
	return !has_one_reference(file) && has_shared_fdtable();
}

/* With `is_partial`, the file's path is only good for filtering, until `complete_path` runs. */
static __always_inline void fill_opened_file(struct open_record *record, struct scratch *scratch,
					     struct file *file, bool is_partial)
{
	struct inode *inode = BPF_CORE_READ(file, f_inode);
	struct dentry *dentry = BPF_CORE_READ(file, f_path.dentry);
	u32 path;

	if (!inode)
		return;

	remember_opened(scratch, record->path.raw, dentry);
	scratch->mount = BPF_CORE_READ(file, f_path.mnt);
	path = is_partial ? append_new_names(scratch, dentry, record->path.raw)
			  : append_path((u64)dentry, (u64)scratch->mount);
	fill_inode(&record->file, scratch, path, inode, file);
	if (may_be_aliased(scratch, &record->file, dentry))
		record->real_path = to_span(append_real_path((u64)file));
	scratch->call.opened_outside_proc = record->file.filesystem_magic != PROC_SUPER_MAGIC;
}

static __always_inline void complete_path(struct file_object *out, struct scratch *scratch,
					  struct file *file)
{
	out->path = to_span(append_struct_path(&file->f_path));
	out->flags &= FILE_PRESENT | FILE_UPPER_LAYER | FILE_LOWER_LAYER;
	out->flags |= scratch->path_flags;
}

__noinline int record_open(void)
{
	struct scratch *scratch = get_scratch();
	struct value_filter *filter;
	struct open_record *record;
	struct file *file;

	if (!scratch)
		return 0;

	/* Read the file first to narrow the window in which another thread can replace it. */
	file = result_file(scratch);
	record = START_RECORD(open_record, scratch);
	if (is_io_uring(scratch))
		fill_syscall_header(&record->header, scratch, RECORD_OPEN);
	fill_first_path(&record->path, scratch);
	filter = get_path_filter(scratch);
	if (file) {
		fill_opened_file(record, scratch, file, SKIPS_GIVEN_NAMES && filter);
		record->uncertain = may_be_replaced(file);
	}

	if (filter && is_filtered_by_path(scratch, filter, record))
		return 0;
	if (SKIPS_GIVEN_NAMES && filter && file) {
		complete_path(&record->file, scratch, file);
		record->uncertain |= may_be_replaced(file);
	}

	/* Fill in the header late: most opens are filtered out, and reading the clock is slow. */
	if (!is_io_uring(scratch))
		fill_syscall_header(&record->header, scratch, RECORD_OPEN);
	fill_open_flags(record, scratch);
	record->generation = file ? inode_generation((u64)BPF_CORE_READ(file, f_inode)) : 0;
	if (file && !is_in_host_namespaces()) {
		struct mount *mount = file_mount(file);

		record->mount_namespace = BPF_CORE_READ(mount, mnt_ns, ns.inum);
	}
	record->created = file && BPF_CORE_READ(file, f_mode) & FMODE_CREATED;
	if (scratch->call.plan.open_how >= 0 && file && !record->uncertain)
		verify_open_how(record, file);

	/*
	 * If the bulk ring is nearly full, the record can spill over to another ring (see
	 * reserve.h). Start at 7/8 of the rate limiting threshold, because other CPUs are filling
	 * the ring concurrently.
	 */
	if (file && usage_exceeds(&bulk, config_fair_bytes / 8 * 7))
		return emit(sizeof(*record), reserved_class((u64)file));
	return emit(sizeof(*record), scratch->call.plan.class);
}
