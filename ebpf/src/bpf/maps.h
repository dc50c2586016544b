/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * The sensor's shared state: load-time configuration, the syscall table, the capture scope, ring
 * buffers, counters and scratch buffers.
 */
#pragma once

#include "records.h"

/* The `config_*` constants are set at load time. */
const volatile u32 config_own_pid = 0;
/* Wake the reader when a ring has this many unread bytes. 0 disables this threshold. */
const volatile u32 config_wake_bytes = 0;
/* Capture only tasks in this cgroup v2 subtree. 0 captures all tasks. */
const volatile u64 config_scope_cgroup = 0;
/* If nonzero, capture only the processes in `scope_tree` and their descendants. */
const volatile u32 config_scope_tree = 0;
/*
 * CLASS_PROCESS records go to the critical ring until it holds this many bytes, then spill over to
 * the normal ring, up to the same limit.
 */
const volatile u32 config_process_bytes = 0;
/* Inode number of the host's mount namespace, 0 if unknown. */
const volatile u32 config_host_mounts = 0;
/* Per-cgroup rate limiting starts when the bulk ring has more than this many unread bytes. */
const volatile u32 config_fair_bytes = 0;
/*
 * The per-cgroup rate limit: one record of each class per interval, plus a burst allowance. An
 * interval of 0 disables the limit.
 */
const volatile u64 config_fair_interval_ns = 0;
const volatile u64 config_fair_burst_ns = 0;

/* A record's priority, which determines its ring buffer. */
enum class {
	CLASS_CRITICAL = 0,
	CLASS_NORMAL = 1,
	CLASS_BULK = 2,
	CLASS_COUNT = 3,
	/*
	 * Frequent events that should not be lost: forks, exits, credential changes. `emit` writes
	 * them to the critical ring up to `config_process_bytes`, and then to the normal ring.
	 */
	CLASS_PROCESS = 3,
};

/* Selects the function that records a syscall. See `run_handler` in syscall.bpf.c. */
enum handler {
	HANDLER_NONE = 0,
	HANDLER_FAILED_EXEC = 1,
	HANDLER_OPEN = 2,
	HANDLER_NETWORK = 3,
	HANDLER_PATH = 4,
	HANDLER_DUP = 5,
	HANDLER_SCALAR = 6,
	HANDLER_LIBRARY = 7,
};

/* Argument positions: 0 to 5, or one of these constants. */
#define ARGUMENT_NONE -1
/* The syscall has no directory argument, so paths are relative to the working directory. */
#define DIRECTORY_CWD -2
/* Record the working or root directory at syscall exit, instead of a descriptor argument. */
#define FILE_CWD -2
#define FILE_ROOT -3

/* Restricts capture to calls with specific arguments. */
enum filter {
	FILTER_NONE = 0,
	/* The second argument is F_DUPFD or F_DUPFD_CLOEXEC. */
	FILTER_FCNTL_DUP = 1,
	/* The first argument is PR_SET_NAME or PR_SET_CHILD_SUBREAPER. */
	FILTER_PRCTL = 2,
};

/* The record includes the task's identity at syscall exit. */
#define PLAN_TASK 1
/* The call receives data. If it has an address length argument, that argument is a pointer. */
#define PLAN_RECEIVES 2
/* Record the socket that the call returns. */
#define PLAN_RESULT_SOCKET 4
/* The call takes an array of struct mmsghdr and returns a message count. */
#define PLAN_MMSG 8
/* Check whether the paths changed between syscall entry and exit. */
#define PLAN_COMPARE_PATHS 16
/* The call can move a process from a container into the host's namespaces. */
#define PLAN_JOINS_HOST 32
/* The call connects a socket. */
#define PLAN_CONNECTS 64
/* If the call replaces a standard stream, skip the value filter and record the file descriptors. */
#define PLAN_DESCRIPTORS 128

/* Describes how to record a syscall. Arguments are identified by position. */
struct call_plan {
	u8 handler;
	u8 class;
	u8 filter;
	u8 flags;
	s8 first_directory;
	s8 first_path;
	s8 second_directory;
	s8 second_path;
	s8 fd;
	/* Position of a string argument. */
	s8 text;
	/* Position of the socket address. The next argument is its length. */
	s8 address;
	/* Position of the data buffer. The next argument is its length. */
	s8 data;
	/* Position of the `struct msghdr` pointer. */
	s8 message;
	s8 open_flags;
	s8 open_mode;
	s8 open_how;
	/* The x86-64 syscall number. Records use it on every architecture. */
	u16 number;
	/* 1-based index into `value_filters`, or 0 if the syscall has no value filter. */
	u16 values;
};

#define COMPAT_NONE 0xffff
/* The 32-bit socketcall(2) multiplexer. */
#define COMPAT_SOCKETCALL 0xfffe

/*
 * A syscall table row. The same number refers to different syscalls in the native and 32-bit ABIs.
 * `plan` describes the native syscall, and `compat` is the index of the row whose plan describes
 * the 32-bit syscall.
 */
struct call_row {
	struct call_plan plan;
	u16 compat;
	u16 padding;
};

/* Must exceed the highest syscall number in any ABI (470 for x86-64 as of 6.18, 547 for x32). */
#define SYSCALLS_MAX 576

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, SYSCALLS_MAX);
	__type(key, u32);
	__type(value, struct call_row);
} calls SEC(".maps");

/* Must exceed the highest socketcall operation, which is 20. */
#define SOCKETCALLS_MAX 32

/* Maps each socketcall operation to its native row, or COMPAT_NONE if not captured. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, SOCKETCALLS_MAX);
	__type(key, u32);
	__type(value, u16);
} socketcalls SEC(".maps");

/* Set to 1 if any rule uses process environment variables. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, u32);
	__type(value, u16);
} with_environment SEC(".maps");

/*
 * The PIDs in scope, updated on fork and exit. If the map is full, new processes are counted as
 * untracked instead of being captured.
 */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, u32);
	__type(value, u8);
} scope_tree SEC(".maps");

/* Start times of the processes most recently removed from `scope_tree`, keyed by PID. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 1024);
	__type(key, u32);
	__type(value, u64);
} scope_exited SEC(".maps");

/*
 * One ring per class, so that a flood in one class cannot displace the others. The sizes are set
 * before loading.
 */
struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 1 << 20);
} critical SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 1 << 20);
} normal SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 1 << 20);
} bulk SEC(".maps");

/* The reason a syscall was filtered out. */
enum filter_reason {
	/* No rule matches the result or arguments, or the rules only apply to containers. */
	FILTERED_VALUES = 0,
	/* No rule matches any of the opened file's paths. */
	FILTERED_PATH = 1,
	FILTERED_COUNT = 2,
};

/* Per-CPU counters. `captured` includes dropped and rate-limited records. */
struct class_counters {
	u64 captured[CLASS_COUNT];
	u64 dropped[CLASS_COUNT];
	/* Bulk records that exceeded their cgroup's rate limit. */
	u64 rate_limited;
	/* Processes that did not fit into `scope_tree`. */
	u64 untracked;
	/* Syscalls that no rule can match, by reason. Not included in `captured` or `dropped`. */
	u64 filtered[FILTERED_COUNT];
	/* Number of times the kernel skipped a main program and a standby ran it instead. */
	u64 reruns;
	/* Connections that did not fit into `connections`. */
	u64 unmeasured_connections;
};

/* The `counters` index for programs that can run in an interrupt. All others use index 0. */
#define NETWORK_COUNTERS_INDEX 1

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 2);
	__type(key, u32);
	__type(value, struct class_counters);
} counters SEC(".maps");

/* These counters must be updated atomically. */
static __always_inline struct class_counters *get_network_counters(void)
{
	u32 key = NETWORK_COUNTERS_INDEX;

	return bpf_map_lookup_elem(&counters, &key);
}

/* A cgroup's drop counters and rate limiter state. */
struct cgroup_account {
	u64 used_until_ns[CLASS_COUNT];
	u64 rate_limited;
	u64 dropped[CLASS_COUNT];
};

/*
 * Maximum number of cgroups to track. Eviction resets a cgroup's counters and rate limiter, but the
 * totals in `counters` remain exact.
 */
#define ACCOUNTS_MAX 1024

/*
 * Keyed by cgroup ID. Only updated when a record is dropped or a ring is nearly full, so there's
 * no overhead in the common case.
 */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, ACCOUNTS_MAX);
	__type(key, u64);
	__type(value, struct cgroup_account);
} cgroup_accounts SEC(".maps");

/* Maximum size of a record's fixed part. */
#define FIXED_BYTES_MAX 512
/* Maximum string size. Matches PATH_MAX and Falco's limit for arguments and environment. */
#define STRING_BYTES_MAX 4096
/*
 * The highest tail offset at which a string can start. This leaves room for an exec record's six
 * main strings: filename, path, working directory, arguments, environment and cgroup.
 */
#define TAIL_START_MAX (6 * STRING_BYTES_MAX)
#define TAIL_BYTES_MAX (TAIL_START_MAX + STRING_BYTES_MAX)

/* Arguments and submitter of an io_uring request, copied at submission. */
struct submission {
	u64 started_boot_ns;
	u32 pid, tid, uid, gid;
	/*
	 * `struct file` pointers for the request's target file and the file that it created. `file`
	 * is set on submission and refreshed on completion. `created_file` is set on completion.
	 */
	u64 file, created_file;
	u64 resolve;
	struct user_path paths[2];
	/* A raw sockaddr. */
	struct span address;
	struct span text;
	/* The new file's 1-based index in the ring's registered file table. */
	u32 file_slot;
	u32 tail_bytes;
};

/* The handlers' input: the syscall or io_uring request being recorded. */
struct call {
	struct call_plan plan;
	u32 header_flags;
	/* Current message index, for sendmmsg and recvmmsg. */
	u32 message_index;
	/* Result of `possible_alternatives`, if the plan has a value filter. */
	u32 alternatives;
	/* Set by the open handler if the file is known not to be in /proc. */
	u32 opened_outside_proc;
	s64 result;
	/* Six arguments and two zeros, so that a masked index is always in bounds. */
	u64 arguments[8];
	/* The `struct sock` being connected, if known. */
	u64 connecting_sock;
	/* Only for io_uring requests. */
	struct submission submission;
};

/*
 * The first bytes of a kernel object. Most of the fields we need are near the start, so a single
 * helper call can read them together.
 */
#define HEAD_BYTES 96

struct object_head {
	u64 words[HEAD_BYTES / 8];
};

/* How many components a truncated path keeps at each end. Together they always fit in a string. */
#define ROOT_NAMES 8
#define LEAF_NAMES 7

/* The state of `append_deep_path`, and the result of `skip_given_names`. */
struct path_walk {
	struct dentry *dentry;
	struct mount *mount;
	/* The most recently visited names, indexed by `name_count` modulo ROOT_NAMES. */
	const unsigned char *names[ROOT_NAMES];
	u32 name_count;
	/* Tail offsets of the path and of the end of its first LEAF_NAMES components. */
	u32 start, leaf_end;
	u32 truncated;
};

/*
 * Scratch space for building a record (see records.h). The fixed part is placed so that it ends at
 * FIXED_BYTES_MAX, where the tail starts, which keeps the record contiguous. The padding after the
 * tail is only there to satisfy the verifier's bounds checks.
 *
 * A per-CPU buffer is only safe with preemption disabled, so preemptible programs must wrap all
 * access in WITHOUT_PREEMPTION (preemption.h).
 */
struct scratch {
	struct call call;
	/*
	 * A copy of `struct pt_regs` (168 bytes on x86-64, 336 on arm64). Only used when there's no
	 * BTF-typed pointer to the registers.
	 */
	u64 registers[48];
	u32 tail_bytes;
	/* FILE_* flags for the most recently appended path. */
	u32 path_flags;
	/*
	 * The head of a dentry or inode. Kept off the stack because kernels before 6.13 limit the
	 * entire call chain to 512 bytes of stack.
	 */
	struct object_head head;
	struct path_walk walk;
	/* The opened file's superblock, mount and underlying overlayfs file. */
	struct super_block *sb;
	struct vfsmount *mount;
	struct file_identity real_file;
	/* Staging area for a descriptor that is about to be appended. */
	struct file_object stdio_file;
	struct socket_object stdio_socket;
	struct inherited_descriptor inherited;
	/* The first accepted connection among a new process's descriptors. */
	u64 accepted_file;
	/*
	 * Compilers only emit BTF for types that a map refers to. This zero-sized field pulls in
	 * every record type so that a test can check the layouts against abi.rs.
	 */
	union any_record layouts[0];
	u8 bytes[FIXED_BYTES_MAX + TAIL_BYTES_MAX + FIXED_BYTES_MAX] __attribute__((aligned(8)));
};

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, u32);
	__type(value, struct scratch);
} scratch_buffers SEC(".maps");

static __always_inline struct scratch *get_scratch(void)
{
	u32 zero = 0;

	return bpf_map_lookup_elem(&scratch_buffers, &zero);
}

/* Copies an untyped `struct pt_regs` to the scratch buffer. It's too large for the stack. */
static __always_inline struct pt_regs *copy_pt_regs(u64 address)
{
	struct scratch *scratch = get_scratch();
	u32 bytes = bpf_core_type_size(struct pt_regs);

	if (!scratch || bytes > sizeof(scratch->registers))
		return NULL;
	if (bpf_probe_read_kernel(scratch->registers, bytes, (void *)address))
		return NULL;
	return (struct pt_regs *)scratch->registers;
}

/* Returns a pointer to a record's fixed part, which immediately precedes the tail. */
#define FIXED_PART(type, scratch) \
	((struct type *)&(scratch)->bytes[FIXED_BYTES_MAX - sizeof(struct type)])

/* Starts a record with a zeroed fixed part and an empty tail. */
#define START_RECORD(type, scratch)                                            \
	({                                                                     \
		_Static_assert(sizeof(struct type) % 8 == 0 &&                 \
				       sizeof(struct type) <= FIXED_BYTES_MAX, \
			       "bad record size");                             \
		struct type *record_ = FIXED_PART(type, scratch);              \
		__builtin_memset(record_, 0, sizeof(*record_));                \
		(scratch)->tail_bytes = 0;                                     \
		record_;                                                       \
	})
