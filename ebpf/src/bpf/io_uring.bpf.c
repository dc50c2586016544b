/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Requests of io_uring, which need no system call. Each is recorded as the equivalent system call:
 * the arguments are copied at submission, from the kernel's copies, and the record is written at
 * completion.
 */
#include "io_uring.h"

/* What is known about the completion of a request. */
enum outcome {
	/* The kernel did not report the result. The request is recorded as successful. */
	OUTCOME_UNKNOWN = 0,
	/* There may be more results. */
	OUTCOME_MORE = 1,
	/* This is the last result of the request. */
	OUTCOME_LAST = 2,
};

/* Returns the file that the request created, if the task in which it completes can access it. */
static __always_inline struct file *file_made_by(struct scratch *scratch, struct io_ring_ctx *ring)
{
	struct submission *submission = &scratch->call.submission;
	s64 result = scratch->call.result;

	if (result < 0)
		return NULL;
	if (submission->file_slot == SLOT_CHOSEN_BY_KERNEL)
		return file_of_slot(ring, result);
	if (submission->file_slot)
		return file_of_slot(ring, submission->file_slot - 1);
	/* Helper threads of a ring share the descriptor table of its process. */
	return current_pid() == submission->pid ? file_of_fd(result) : NULL;
}

static __always_inline int record_request(struct scratch *scratch)
{
	return run_handler(scratch->call.plan.handler, 0);
}

/* Restores a stored request and its texts into the buffers that the handlers read. */
static __always_inline bool restore_request(struct scratch *scratch, struct request *kept,
					    u64 address)
{
	u32 tail_bytes = kept->call.submission.tail_bytes;
	struct long_texts *texts;

	scratch->call = kept->call;
	if (tail_bytes <= SHORT_TEXTS_BYTES) {
		__builtin_memcpy(&scratch->bytes[FIXED_BYTES_MAX], kept->texts, SHORT_TEXTS_BYTES);
		return true;
	}
	texts = bpf_map_lookup_elem(&long_texts, &address);
	if (!texts || tail_bytes > LONG_TEXTS_BYTES)
		return false;
	return !bpf_probe_read_kernel(&scratch->bytes[FIXED_BYTES_MAX], tail_bytes, texts->bytes);
}

static __always_inline void remove_request(struct request *kept, u64 address)
{
	struct request_name name = { .ring = kept->ring, .user_data = kept->user_data };
	u64 *named = bpf_map_lookup_elem(&request_names, &name);

	if (named && *named == address)
		bpf_map_delete_elem(&request_names, &name);
	if (kept->call.submission.tail_bytes > SHORT_TEXTS_BYTES)
		bpf_map_delete_elem(&long_texts, &address);
	bpf_map_delete_elem(&requests, &address);
}

/* Stores the files of a completed request as the kernel has them now. */
static __always_inline void fill_files(struct scratch *scratch, struct io_kiocb *request,
				       struct io_ring_ctx *ring)
{
	struct file *file = BPF_CORE_READ(request, file);

	if (file)
		scratch->call.submission.file = (u64)file;
	scratch->call.submission.made_file = (u64)file_made_by(scratch, ring);
}

/* Records a result of a stored request, and removes the request unless more results may follow. */
__noinline int finish(u64 address, s64 result, u32 outcome)
{
	struct scratch *scratch = scratch_of_cpu();
	struct request *kept = bpf_map_lookup_elem(&requests, &address);

	if (!scratch || !kept)
		return 0;

	if (!(outcome == OUTCOME_UNKNOWN && kept->has_result) &&
	    restore_request(scratch, kept, address)) {
		scratch->call.result = result;
		if (outcome != OUTCOME_UNKNOWN)
			fill_files(scratch, (void *)address, (void *)kept->ring);
		record_request(scratch);
	}

	if (outcome == OUTCOME_MORE)
		kept->has_result = true;
	else
		remove_request(kept, address);
	return 0;
}

/*
 * Records the request of a batch that has just completed, before the next request starts. The
 * kernel reports completions only at the end of the batch, and by then a later request may have
 * closed the file that an earlier request opened.
 */
static __always_inline void record_previous_of_batch(struct io_ring_ctx *ring)
{
	struct io_wq_work_node *last;
	struct io_kiocb *request;

	if (!bpf_core_field_exists(ring->submit_state.compl_reqs) ||
	    !bpf_core_field_exists(struct io_kiocb, comp_list))
		return;
	/* If the list is empty, its `last` pointer belongs to an earlier batch. */
	if (!BPF_CORE_READ(ring, submit_state.compl_reqs.first))
		return;

	last = BPF_CORE_READ(ring, submit_state.compl_reqs.last);
	request = (void *)last - bpf_core_field_offset(struct io_kiocb, comp_list);
	finish((u64)request, BPF_CORE_READ(request, cqe.res), OUTCOME_LAST);
}

/*
 * Returns the file that a request will use. The kernel looks it up only when it issues a request.
 */
static __always_inline struct file *file_of_request(struct io_kiocb *request)
{
	s32 fd = BPF_CORE_READ(request, cqe.fd);

	if (BPF_CORE_READ(request, flags) & REQUEST_USES_SLOT)
		return file_of_slot(BPF_CORE_READ(request, ctx), fd);
	return file_of_fd(fd);
}

/* Copies the submitter, the file and the texts of a request, which may be gone at completion. */
static __always_inline void fill_submission(struct scratch *scratch, struct io_kiocb *request)
{
	struct submission *submission = &scratch->call.submission;
	struct call_plan *plan = &scratch->call.plan;
	struct record_header actor = {};

	fill_actor(&actor);
	submission->started_boot_ns = actor.started_boot_ns;
	submission->uid = actor.uid;
	submission->gid = actor.gid;
	submission->pid = current_pid();
	/* The kernel thread that polls the ring acts for the process. */
	submission->tid = BPF_CORE_READ(request, ctx, flags) & SETUP_SQPOLL ? submission->pid
									    : current_tid();
	submission->file = (u64)file_of_request(request);

	scratch->tail_bytes = 0;
	copy_given(&submission->paths[0], scratch, plan->first_directory, plan->first_path);
	copy_given(&submission->paths[1], scratch, plan->second_directory, plan->second_path);
	if (plan->text >= 0)
		submission->text = append_given_text(scratch, argument_of(scratch, plan->text));
	submission->address = span_of(append_request_address((u64)request));
	submission->tail_bytes = scratch->tail_bytes;
}

/*
 * Stores the request until it completes, with its kernel `address` as the key. Its paths and other
 * texts are the tail of the record in `scratch`. Returns false if there is no space.
 */
static __always_inline bool store_request(struct scratch *scratch, struct io_kiocb *request,
					  u64 address)
{
	/* `kept` is a buffer in which the entry is built, before it is copied into `requests`. */
	u32 zero = 0, tail_bytes = scratch->call.submission.tail_bytes;
	struct request *kept = bpf_map_lookup_elem(&request_scratch, &zero);
	struct request_name name = {};

	if (!kept || tail_bytes > LONG_TEXTS_BYTES)
		return false;

	name.ring = kept->ring = (u64)BPF_CORE_READ(request, ctx);
	/*
	 * `user_data`, the ID that the program gave to the request, is the first member of `cqe`.
	 */
	bpf_probe_read_kernel(&kept->user_data, sizeof(kept->user_data), &request->cqe);
	name.user_data = kept->user_data;
	kept->call = scratch->call;
	__builtin_memcpy(kept->texts, &scratch->bytes[FIXED_BYTES_MAX], SHORT_TEXTS_BYTES);

	/* Texts that do not fit into the stored request go to a separate map. */
	if (tail_bytes > SHORT_TEXTS_BYTES &&
	    bpf_map_update_elem(&long_texts, &address, &scratch->bytes[FIXED_BYTES_MAX], BPF_ANY))
		return false;
	if (bpf_map_update_elem(&requests, &address, kept, BPF_ANY)) {
		bpf_map_delete_elem(&long_texts, &address);
		return false;
	}

	/* Some completions report only the ring and `user_data`, so index the request by those. */
	bpf_map_update_elem(&request_names, &name, &address, BPF_ANY);
	return true;
}

/* Returns the plan of the equivalent system call if it is captured. */
static __always_inline struct call_row *row_of_operation(u32 operation)
{
	u16 *native = bpf_map_lookup_elem(&ring_operations, &operation);
	struct call_row *row;
	u32 number;

	if (!native || *native == COMPAT_NONE)
		return NULL;
	number = *native;
	row = bpf_map_lookup_elem(&calls, &number);
	return row && row->plan.handler ? row : NULL;
}

/*
 * Stores a request that the kernel has read but not yet issued. The request is the first argument
 * of the tracepoint. If it posts no completion or cannot be stored, it is recorded at once.
 */
static __always_inline int record_submission(u64 *ctx)
{
	struct io_kiocb *request = NULL;
	struct scratch *scratch;
	struct call_row *row;
	u64 address;

	bpf_probe_read_kernel(&request, sizeof(request), &ctx[0]);

	/*
	 * The previous request of this ring is recorded first if it has already completed, because
	 * this request might close its file.
	 */
	record_previous_of_batch(BPF_CORE_READ(request, ctx));

	/* The row is that of the equivalent system call, and is missing if that is not captured. */
	row = row_of_operation(BPF_CORE_READ(request, opcode));
	if (!row)
		return 0;

	scratch = scratch_of_cpu();
	if (!scratch || !in_scope())
		return 0;

	address = (u64)request;
	/*
	 * The kernel reuses the memory of requests. If an older request is still stored under this
	 * address, its completion was never reported, so record it now.
	 */
	finish(address, /* result */ 0, OUTCOME_UNKNOWN);

	scratch->call.plan = row->plan;
	/*
	 * Setting `values` to 0 disables the kernel filter: the result is not known yet, and
	 * io_uring is rare.
	 */
	scratch->call.plan.values = 0;
	scratch->call.result = 0;
	scratch->call.connecting = 0;
	scratch->call.header_flags = HEADER_IO_URING;

	/* The request's arguments are stored as if they were those of the system call. */
	read_request(address);
	fill_submission(scratch, request);

	if (BPF_CORE_READ(request, flags) & REQUEST_IS_SILENT ||
	    !store_request(scratch, request, address))
		record_request(scratch);
	return 0;
}

STANDBYS_OF(on_ring_submit, io_uring_submit_req)

SEC("tp_btf/io_uring_submit_req")
int BPF_PROG(on_ring_submit)
{
	return RUN_WITH_STANDBYS(on_ring_submit, record_submission(ctx));
}

SEC("raw_tp/io_uring_submit_req")
int raw_ring_submit(u64 *ctx)
{
	WITHOUT_PREEMPTION(record_submission(ctx));
	return 0;
}

/*
 * Records a result for which the kernel reports only the `user_data` that the program gave to the
 * request. Returns false if no stored request has this identifier.
 */
static __always_inline bool finish_named(u64 ring, u64 user_data, s32 result)
{
	struct request_name name = { .ring = ring, .user_data = user_data };
	u64 *address = bpf_map_lookup_elem(&request_names, &name);

	if (!address)
		return false;
	finish(*address, result, OUTCOME_MORE);
	return true;
}

/*
 * Records the result of a stored request. The first two arguments of the tracepoint are the ring
 * and the request.
 */
static __always_inline int record_completion(u64 *ctx)
{
	u64 arguments[4] = {}, completion[2] = {};
	struct io_kiocb *request;

	bpf_probe_read_kernel(arguments, sizeof(arguments), ctx);
	request = (void *)arguments[1];
	if (request) {
		finish(arguments[1], BPF_CORE_READ(request, cqe.res), OUTCOME_LAST);
		return 0;
	}

	/*
	 * For a request with several results, the kernel passes no request, only its `user_data`
	 * and the result. Some kernels pass these as arguments[2] and arguments[3], so try that
	 * first.
	 */
	if (finish_named(arguments[0], arguments[2], arguments[3]))
		return 0;
	/*
	 * Other kernels pass a pointer to both values in arguments[2]. If the read fails, it was no
	 * pointer, and the zeroed `completion` must not be taken for a `user_data` of 0.
	 */
	if (!bpf_probe_read_kernel(completion, sizeof(completion), (void *)arguments[2]))
		finish_named(arguments[0], completion[0], completion[1]);
	return 0;
}

STANDBYS_OF(on_ring_complete, io_uring_complete)

SEC("tp_btf/io_uring_complete")
int BPF_PROG(on_ring_complete)
{
	return RUN_WITH_STANDBYS(on_ring_complete, record_completion(ctx));
}

SEC("raw_tp/io_uring_complete")
int raw_ring_complete(u64 *ctx)
{
	WITHOUT_PREEMPTION(record_completion(ctx));
	return 0;
}

/*
 * Records a result that did not fit into the completion queue. Arguments: ring, identifier, result.
 */
static __always_inline int record_overflow(u64 *ctx)
{
	u64 arguments[3] = {};

	bpf_probe_read_kernel(arguments, sizeof(arguments), ctx);
	finish_named(arguments[0], arguments[1], arguments[2]);
	return 0;
}

SEC("tp_btf/io_uring_cqe_overflow")
int BPF_PROG(on_ring_overflow)
{
	WITHOUT_PREEMPTION(record_overflow(ctx));
	return 0;
}

SEC("raw_tp/io_uring_cqe_overflow")
int raw_ring_overflow(u64 *ctx)
{
	WITHOUT_PREEMPTION(record_overflow(ctx));
	return 0;
}
