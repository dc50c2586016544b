/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Syscalls with numeric arguments, plus at most one string and one file descriptor. */
#include "user_memory.h"

__noinline int record_scalar(void)
{
	struct scratch *scratch = get_scratch();
	struct scalar_record *record;
	struct call_plan *plan;

	if (!scratch)
		return 0;

	plan = &scratch->call.plan;
	record = START_RECORD(scalar_record, scratch);
	fill_syscall_header(&record->header, scratch, RECORD_SCALAR);
	copy_arguments(record->arguments, scratch);
	fill_target_file(FILE_FIELD_OFFSET(scalar_record));
	record->text = copy_string_arg(scratch);
	if (plan->flags & PLAN_TASK)
		fill_task(&record->task, current_task());
	return emit(sizeof(*record), plan->class);
}
