/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* The open family: the given path and the file that was opened. */
#include "origin.h"
#include "reserve.h"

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
				    (void *)argument_of(scratch, plan->open_how));
		record->resolve = how.resolve;
	} else {
		if (plan->open_flags >= 0)
			how.flags = argument_of(scratch, plan->open_flags);
		if (plan->open_mode >= 0)
			how.mode = argument_of(scratch, plan->open_mode);
	}
	if (is_ring_request(scratch))
		record->resolve = scratch->call.submission.resolve;
	record->flags = converted_open_flags(how.flags);
	record->mode = how.mode;
}

static __always_inline bool shares_descriptors(void)
{
	if (TASK_IS_TYPED)
		return bpf_get_current_task_btf()->files->count.counter > 1;
	return BPF_CORE_READ(current_task(), files, count.counter) > 1;
}

/*
 * Returns whether a file has exactly one reference, as a newly opened file does. Any other count
 * shows that another thread has interfered: it has replaced the descriptor (more references) or
 * closed it (none).
 */
static __always_inline bool has_one_reference(struct file *file)
{
	if (bpf_core_field_exists(file->f_ref))
		return BPF_CORE_READ(file, f_ref.refcnt.counter) == 0;
	return BPF_CORE_READ((struct file___counted *)file, f_count.counter) == 1;
}

__noinline int record_open(void)
{
	struct scratch *scratch = scratch_of_cpu();
	struct open_record *record;
	struct file *file;

	if (!scratch)
		return 0;

	/* Read the file first, so that other threads have little time to replace it. */
	file = file_made(scratch);
	record = START_RECORD(open_record, scratch);
	if (is_ring_request(scratch))
		fill_call_header(&record->header, scratch, RECORD_OPEN);
	fill_first_path(&record->path, scratch);
	if (file) {
		fill_open_file(&record->file, file);
		if (may_have_origin(scratch, &record->file))
			record->origin = span_of(append_origin((u64)file));
		record->uncertain = shares_descriptors() && !has_one_reference(file);
	}

	if (is_filtered_by_path(scratch, record))
		return 0;

	/* Fill the header late, because most opens are filtered, and reading the clock is slow. */
	if (!is_ring_request(scratch))
		fill_call_header(&record->header, scratch, RECORD_OPEN);
	fill_open_flags(record, scratch);
	record->generation = file ? generation_of((u64)BPF_CORE_READ(file, f_inode)) : 0;
	record->created = file && BPF_CORE_READ(file, f_mode) & FMODE_CREATED;

	/*
	 * If the bulk ring is nearly full, the record may use space in another ring (see
	 * reserve.h). This starts at 7/8 of the level at which the cgroup's rate limit applies,
	 * because other CPUs keep filling the ring meanwhile.
	 */
	if (file && holds_more(&bulk, config_fair_bytes / 8 * 7))
		return emit(sizeof(*record), reserved_class((u64)file));
	return emit(sizeof(*record), scratch->call.plan.class);
}
