/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * io_uring requests, which bypass the syscall hooks. A request that has an equivalent syscall is
 * recorded as that syscall. The arguments are copied from kernel memory on submission, and the
 * record is emitted on completion.
 */
#include "io_uring.h"

enum completion_status {
	/* The kernel did not report the result. The request is recorded as successful. */
	COMPLETION_UNKNOWN = 0,
	/* More results may follow. */
	COMPLETION_MORE = 1,
	/* This is the request's final result. */
	COMPLETION_FINAL = 2,
};

/* Returns the file that the request created, if it's accessible from the completing task. */
static __always_inline struct file *created_file(struct scratch *scratch, struct io_ring_ctx *ring)
{
	struct submission *submission = &scratch->call.submission;
	s64 result = scratch->call.result;

	if (result < 0)
		return NULL;
	if (submission->file_slot == IORING_FILE_INDEX_ALLOC)
		return lookup_fixed_file(ring, result);
	if (submission->file_slot)
		return lookup_fixed_file(ring, submission->file_slot - 1);
	/* A ring's worker threads share the owning process's file descriptor table. */
	return current_pid() == submission->pid ? fd_to_file(result) : NULL;
}

static __always_inline int record_request(struct scratch *scratch)
{
	return run_handler(scratch->call.plan.handler, 0);
}

/* Restores a pending request and its strings to the scratch buffer, ready for a handler. */
static __always_inline bool restore_request(struct scratch *scratch, struct pending_request *saved,
					    u64 address)
{
	u32 tail_bytes = saved->call.submission.tail_bytes;
	struct long_strings *strings;

	scratch->call = saved->call;
	if (tail_bytes <= INLINE_STRINGS_BYTES) {
		__builtin_memcpy(&scratch->bytes[FIXED_BYTES_MAX], saved->strings,
				 INLINE_STRINGS_BYTES);
		return true;
	}
	strings = bpf_map_lookup_elem(&long_strings, &address);
	if (!strings || tail_bytes > LONG_STRINGS_BYTES)
		return false;
	return !bpf_probe_read_kernel(&scratch->bytes[FIXED_BYTES_MAX], tail_bytes, strings->bytes);
}

static __always_inline void remove_request(struct pending_request *saved, u64 address)
{
	struct request_id id = { .ring = saved->ring, .user_data = saved->user_data };
	u64 *indexed_address = bpf_map_lookup_elem(&requests_by_id, &id);

	if (indexed_address && *indexed_address == address)
		bpf_map_delete_elem(&requests_by_id, &id);
	if (saved->call.submission.tail_bytes > INLINE_STRINGS_BYTES)
		bpf_map_delete_elem(&long_strings, &address);
	bpf_map_delete_elem(&requests, &address);
}

/* Refreshes the request's file pointers on completion. */
static __always_inline void fill_files(struct scratch *scratch, struct io_kiocb *request,
				       struct io_ring_ctx *ring)
{
	struct file *file = BPF_CORE_READ(request, file);

	if (file)
		scratch->call.submission.file = (u64)file;
	scratch->call.submission.created_file = (u64)created_file(scratch, ring);
}

/* Records a pending request's result, and removes the request unless more results may follow. */
__noinline int complete_request(u64 address, s64 result, u32 status)
{
	struct scratch *scratch = get_scratch();
	struct pending_request *saved = bpf_map_lookup_elem(&requests, &address);

	if (!scratch || !saved)
		return 0;

	if (!(status == COMPLETION_UNKNOWN && saved->has_result) &&
	    restore_request(scratch, saved, address)) {
		scratch->call.result = result;
		if (status != COMPLETION_UNKNOWN)
			fill_files(scratch, (void *)address, (void *)saved->ring);
		record_request(scratch);
	}

	if (status == COMPLETION_MORE)
		saved->has_result = true;
	else
		remove_request(saved, address);
	return 0;
}

/*
 * Records the most recently completed request in a batch before the next one starts. The kernel
 * only reports completions at the end of the batch, by which time a later request may have closed
 * the file that an earlier one opened.
 */
static __always_inline void record_previous_in_batch(struct io_ring_ctx *ring)
{
	struct io_wq_work_node *last;
	struct io_kiocb *request;

	if (!bpf_core_field_exists(ring->submit_state.compl_reqs) ||
	    !bpf_core_field_exists(struct io_kiocb, comp_list))
		return;
	/* If the list is empty, `last` is left over from an earlier batch. */
	if (!BPF_CORE_READ(ring, submit_state.compl_reqs.first))
		return;

	last = BPF_CORE_READ(ring, submit_state.compl_reqs.last);
	request = (void *)last - bpf_core_field_offset(struct io_kiocb, comp_list);
	complete_request((u64)request, BPF_CORE_READ(request, cqe.res), COMPLETION_FINAL);
}

/* Returns the file that a request will use. The kernel doesn't look it up until issue time. */
static __always_inline struct file *request_file(struct io_kiocb *request)
{
	s32 fd = BPF_CORE_READ(request, cqe.fd);

	if (BPF_CORE_READ(request, flags) & REQ_F_FIXED_FILE)
		return lookup_fixed_file(BPF_CORE_READ(request, ctx), fd);
	return fd_to_file(fd);
}

/* Saves a request's submitter, file and strings, which may be gone by the time it completes. */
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
	/* The SQPOLL kernel thread acts on behalf of the process. */
	submission->tid = BPF_CORE_READ(request, ctx, flags) & IORING_SETUP_SQPOLL ? submission->pid
										   : current_tid();
	submission->file = (u64)request_file(request);

	scratch->tail_bytes = 0;
	copy_path_arg(&submission->paths[0], scratch, plan->first_directory, plan->first_path);
	copy_path_arg(&submission->paths[1], scratch, plan->second_directory, plan->second_path);
	if (plan->text >= 0)
		submission->text = append_string_arg(scratch, syscall_arg(scratch, plan->text));
	submission->address = to_span(append_request_sockaddr((u64)request));
	submission->tail_bytes = scratch->tail_bytes;
}

/*
 * Stores the request under its kernel `address` until it completes, along with the strings in the
 * scratch buffer's tail. Returns false if there's no room.
 */
static __always_inline bool store_request(struct scratch *scratch, struct io_kiocb *request,
					  u64 address)
{
	u32 zero = 0, tail_bytes = scratch->call.submission.tail_bytes;
	struct pending_request *saved = bpf_map_lookup_elem(&request_scratch, &zero);
	struct request_id id = {};

	if (!saved || tail_bytes > LONG_STRINGS_BYTES)
		return false;

	id.ring = saved->ring = (u64)BPF_CORE_READ(request, ctx);
	/* `user_data` is the first field of `cqe`. */
	bpf_probe_read_kernel(&saved->user_data, sizeof(saved->user_data), &request->cqe);
	id.user_data = saved->user_data;
	saved->call = scratch->call;
	__builtin_memcpy(saved->strings, &scratch->bytes[FIXED_BYTES_MAX], INLINE_STRINGS_BYTES);

	/* Strings that don't fit inline go in a separate map. */
	if (tail_bytes > INLINE_STRINGS_BYTES &&
	    bpf_map_update_elem(&long_strings, &address, &scratch->bytes[FIXED_BYTES_MAX], BPF_ANY))
		return false;
	if (bpf_map_update_elem(&requests, &address, saved, BPF_ANY)) {
		bpf_map_delete_elem(&long_strings, &address);
		return false;
	}

	/* Some completions only report the ring and `user_data`, so add a secondary index. */
	bpf_map_update_elem(&requests_by_id, &id, &address, BPF_ANY);
	return true;
}

/* Returns the row for the equivalent syscall, or NULL if that syscall isn't captured. */
static __always_inline struct call_row *opcode_to_row(u32 opcode)
{
	u16 *native = bpf_map_lookup_elem(&ring_operations, &opcode);
	struct call_row *row;
	u32 nr;

	if (!native || *native == COMPAT_NONE)
		return NULL;
	nr = *native;
	row = bpf_map_lookup_elem(&calls, &nr);
	return row && row->plan.handler ? row : NULL;
}

/*
 * Stores a submitted request before it's issued. If the request won't post a CQE on success or
 * can't be stored, it's recorded immediately.
 */
static __always_inline int submit_request(struct io_kiocb *request)
{
	struct scratch *scratch;
	struct call_row *row;
	u64 address;

	/* Record the previous request first, because this one might close its file. */
	record_previous_in_batch(BPF_CORE_READ(request, ctx));

	row = opcode_to_row(BPF_CORE_READ(request, opcode));
	if (!row)
		return 0;

	scratch = get_scratch();
	if (!scratch || !in_scope())
		return 0;

	address = (u64)request;
	/*
	 * The kernel recycles request memory. If an older request is still stored at this address,
	 * its completion was never reported, so record it now.
	 */
	complete_request(address, /* result */ 0, COMPLETION_UNKNOWN);

	scratch->call.plan = row->plan;
	/* Disable the value filter: the result isn't known yet, and io_uring is rare. */
	scratch->call.plan.values = 0;
	scratch->call.result = 0;
	scratch->call.connecting_sock = 0;
	scratch->call.header_flags = HEADER_IO_URING;

	decode_request(address);
	fill_submission(scratch, request);

	if (BPF_CORE_READ(request, flags) & REQ_F_CQE_SKIP ||
	    !store_request(scratch, request, address))
		record_request(scratch);
	return 0;
}

/* The tracepoint's first argument is the request. */
static __always_inline int record_submission(u64 *ctx)
{
	struct io_kiocb *request = NULL;

	bpf_probe_read_kernel(&request, sizeof(request), &ctx[0]);
	return submit_request(request);
}

DEFINE_STANDBYS(on_ring_submit, io_uring_submit_req)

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
 * Records a result that the kernel identifies only by `user_data`. Returns false if no pending
 * request matches.
 */
static __always_inline bool complete_request_by_id(u64 ring, u64 user_data, s32 result)
{
	struct request_id id = { .ring = ring, .user_data = user_data };
	u64 *address = bpf_map_lookup_elem(&requests_by_id, &id);

	if (!address)
		return false;
	complete_request(*address, result, COMPLETION_MORE);
	return true;
}

/* Records a pending request's result. The tracepoint arguments start with (ring, request). */
static __always_inline int record_completion(u64 *ctx)
{
	u64 args[4] = {}, cqe[2] = {};
	struct io_kiocb *request;

	bpf_probe_read_kernel(args, sizeof(args), ctx);
	request = (void *)args[1];
	if (request) {
		complete_request(args[1], BPF_CORE_READ(request, cqe.res), COMPLETION_FINAL);
		return 0;
	}

	/*
	 * For a multishot request, the kernel passes only `user_data` and the result, with no
	 * request pointer. Some kernels pass them in `args[2]` and `args[3]`, so try that first.
	 */
	if (complete_request_by_id(args[0], args[2], args[3]))
		return 0;
	/*
	 * Other kernels pass a pointer to both values in `args[2]`. If the read fails, the argument
	 * wasn't a pointer, so don't mistake the zeroed `cqe` for a `user_data` of 0.
	 */
	if (!bpf_probe_read_kernel(cqe, sizeof(cqe), (void *)args[2]))
		complete_request_by_id(args[0], cqe[0], cqe[1]);
	return 0;
}

DEFINE_STANDBYS(on_ring_complete, io_uring_complete)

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
 * Records a result that overflowed the completion queue. The tracepoint arguments are (ring,
 * user_data, result).
 */
static __always_inline int record_overflow(u64 *ctx)
{
	u64 args[3] = {};

	bpf_probe_read_kernel(args, sizeof(args), ctx);
	complete_request_by_id(args[0], args[1], args[2]);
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
