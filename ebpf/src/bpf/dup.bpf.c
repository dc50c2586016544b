/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Calls that duplicate a descriptor. */
#include "descriptors.h"

__noinline int record_dup(void)
{
	struct scratch *scratch = scratch_of_cpu();
	struct dup_record *record;

	if (!scratch)
		return 0;
	record = START_RECORD(dup_record, scratch);
	fill_call_header(&record->header, scratch, RECORD_DUP);
	copy_arguments(record->arguments, scratch);
	fill_descriptor(&record->file, &record->socket, file_made(scratch));
	if (changes_streams(scratch))
		fill_descriptors(&record->descriptors);
	return emit(sizeof(*record), scratch->call.plan.class);
}
