/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Syscalls that duplicate a file descriptor. */
#include "descriptors.h"

__noinline int record_dup(void)
{
	struct scratch *scratch = get_scratch();
	struct dup_record *record;

	if (!scratch)
		return 0;
	record = START_RECORD(dup_record, scratch);
	fill_syscall_header(&record->header, scratch, RECORD_DUP);
	copy_arguments(record->arguments, scratch);
	fill_file_or_socket(&record->file, &record->socket, result_file(scratch));
	if (redirects_stdio(scratch))
		fill_descriptors(&record->descriptors);
	return emit(sizeof(*record), scratch->call.plan.class);
}
