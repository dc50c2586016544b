/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Configuration, the system call table, the ring buffers, and the buffers in which records are
 * built.
 */
#pragma once

#include "records.h"

/* Set before the object is loaded, constant afterwards. */
const volatile u32 config_own_pid = 0;
/* Pending bytes in a ring at which the reader is woken; 0 never wakes it. */
const volatile u32 config_wake_bytes = 0;
/* Capture only tasks in this cgroup-v2 directory or below it; 0 captures all tasks. */
const volatile u64 config_scope_cgroup = 0;
/* If not 0, capture only the processes in `scope_tree` and their descendants. */
const volatile u32 config_scope_tree = 0;
/*
 * Records of CLASS_PROCESS go to the critical ring until it holds this many bytes, and then to the
 * normal ring up to the same limit.
 */
const volatile u32 config_process_bytes = 0;
/* Inode number of the host's mount namespace, 0 if unknown. */
const volatile u32 config_host_mounts = 0;
/* Pending bytes in the bulk ring above which the rate limit per cgroup applies. */
const volatile u32 config_fair_bytes = 0;
/*
 * Interval at which a cgroup earns one bulk record, and how far it may exceed its rate in a burst.
 * An interval of 0 disables the limit.
 */
const volatile u64 config_fair_interval_ns = 0;
const volatile u64 config_fair_burst_ns = 0;

/* The importance of a record, which selects its ring buffer. */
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

/* The function that records a system call: see `run_handler` in syscall.bpf.c. */
enum handler {
	HANDLER_NONE = 0,
	HANDLER_FAILED_EXEC = 1,
	HANDLER_OPEN = 2,
	HANDLER_NETWORK = 3,
	HANDLER_PATH = 4,
	HANDLER_DUP = 5,
	HANDLER_SCALAR = 6,
};

/* Argument positions: 0 to 5, or one of these constants. */
#define ARGUMENT_NONE -1
/*
 * Used in place of an argument position when the system call has no directory argument. Relative
 * paths then start at the current directory.
 */
#define DIRECTORY_CURRENT -2
/*
 * Used in place of the position of a descriptor argument, to record the current directory or the
 * root directory as it is after the call.
 */
#define FILE_CWD -2
#define FILE_ROOT -3

/* Restricts which calls with this number are captured. */
enum filter {
	FILTER_NONE = 0,
	/* The second argument is F_DUPFD or F_DUPFD_CLOEXEC. */
	FILTER_FCNTL_DUP = 1,
	/* The first argument is PR_SET_NAME or PR_SET_CHILD_SUBREAPER. */
	FILTER_PRCTL = 2,
};

/* The record contains the identity of the task after the call. */
#define PLAN_TASK 1
/* The call receives data. It returns the data's length, and has a pointer to the address length. */
#define PLAN_RECEIVES 2
/* The socket is that of the returned descriptor. */
#define PLAN_RESULT_SOCKET 4
/* The message is a list of struct mmsghdr; the call returns the number of messages. */
#define PLAN_MANY 8
/* The paths are compared with those at the start of the call. */
#define PLAN_COMPARED 16
/* The call may move a process from a container into the namespaces of the host. */
#define PLAN_JOINS_HOST 32
/* The call connects the socket of its descriptor. */
#define PLAN_CONNECTS 64
/*
 * If the call replaces a standard stream, it is not filtered, and its record contains the
 * descriptors.
 */
#define PLAN_DESCRIPTORS 128

/* How a system call is recorded: the positions of its arguments. */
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
	s8 text;
	/* The position of the socket address. The next argument is the length of the address. */
	s8 address;
	/* The position of the data. The next argument is the length of the data. */
	s8 data;
	s8 message;
	s8 open_flags;
	s8 open_mode;
	s8 open_how;
	/* Number of the call in the native table. */
	u16 number;
	/* Index in `value_filters` plus 1; 0 disables filtering. */
	u16 values;
};

#define COMPAT_NONE 0xffff
/* The 32-bit call that multiplexes the socket calls. */
#define COMPAT_SOCKETCALL 0xfffe

/*
 * The row for a system call number. The same number means different calls in the native and the
 * 32-bit table. `plan` describes the native call. `compat` is the index of the row whose plan
 * describes the 32-bit call.
 */
struct call_row {
	struct call_plan plan;
	u16 compat;
	u16 padding;
};

/* Above the highest number of any table (x86-64 ends at 470 in 6.18, x32 at 547). */
#define CALLS_MAX 576

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, CALLS_MAX);
	__type(key, u32);
	__type(value, struct call_row);
} calls SEC(".maps");

/* Above the highest of the calls 1 to 20 that socketcall multiplexes. */
#define SOCKETCALLS_MAX 32

/* The native row for each call of socketcall, or COMPAT_NONE if the call is not captured. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, SOCKETCALLS_MAX);
	__type(key, u32);
	__type(value, u16);
} socketcalls SEC(".maps");

/* 1 while a rule reads the environment of processes. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, u32);
	__type(value, u16);
} with_environment SEC(".maps");

/*
 * PIDs in scope, maintained at fork and exit. If the map is full, a new process is not captured and
 * is counted as untracked.
 */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, u32);
	__type(value, u8);
} scope_tree SEC(".maps");

/* The start times of the processes that have most recently left `scope_tree`, by PID. */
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

/* Why no rule can match a call. */
enum filtered {
	/* No rule matches the result or the arguments, or the rules need a container. */
	FILTERED_VALUES = 0,
	/* No rule matches any name of the opened file. */
	FILTERED_PATH = 1,
	FILTERED_COUNT = 2,
};

/* Counters of one CPU. `captured` includes dropped and rate-limited records. */
struct class_counters {
	u64 captured[CLASS_COUNT];
	u64 dropped[CLASS_COUNT];
	/* Bulk records above the rate limit of their cgroup. */
	u64 rate_limited;
	/* Processes that did not fit into `scope_tree`. */
	u64 untracked;
	/* System calls that no rule can match, by reason. They are neither captured nor dropped. */
	u64 filtered[FILTERED_COUNT];
	/* Runs of a main program that the kernel has skipped, and a standby has made up for. */
	u64 reruns;
};

/* The programs of dns.bpf.c have this entry of `counters`. All other programs have the entry 0. */
#define COUNTERS_OF_DNS 1

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 2);
	__type(key, u32);
	__type(value, struct class_counters);
} counters SEC(".maps");

/* Drops of one cgroup, and the state of its rate limit. */
struct cgroup_account {
	u64 used_until_ns;
	u64 rate_limited;
	u64 dropped[CLASS_COUNT];
};

/*
 * The most cgroups that have an account. The counters and the rate limit of an evicted cgroup start
 * again, but the totals in `counters` remain exact.
 */
#define ACCOUNTS_MAX 1024

/* Written only while a ring is full or nearly full, so that it costs nothing otherwise. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, ACCOUNTS_MAX);
	__type(key, u64);
	__type(value, struct cgroup_account);
} cgroup_accounts SEC(".maps");

/* Maximum size of the fixed part of a record. */
#define FIXED_BYTES_MAX 512
/* Maximum size of a text: PATH_MAX, and what Falco keeps of arguments and environment. */
#define TEXT_BYTES_MAX 4096
/*
 * The highest offset in the tail at which a text may start. An exec record has six texts: file
 * name, path, current directory, arguments, environment and cgroup.
 */
#define TAIL_START_MAX (6 * TEXT_BYTES_MAX)
#define TAIL_BYTES_MAX (TAIL_START_MAX + TEXT_BYTES_MAX)

/* Arguments and submitter of an io_uring request, copied at submission. */
struct submission {
	u64 started_boot_ns;
	u32 pid, tid, uid, gid;
	/*
	 * The open file that the request uses and the one that it created: addresses of `struct
	 * file`, set at completion.
	 */
	u64 file, made_file;
	u64 resolve;
	struct given_path paths[2];
	/* Bytes of a sockaddr. */
	struct span address;
	struct span text;
	/* 1 plus the index at which the new file is stored among the ring's registered files. */
	u32 file_slot;
	u32 tail_bytes;
};

/* The system call or io_uring request that is being recorded. It is the input of the handlers. */
struct call {
	struct call_plan plan;
	u32 header_flags;
	/* Index of the message, for calls with several messages. */
	u32 message_index;
	/* Result of `possible_alternatives`, if the plan has a filter. */
	u32 alternatives;
	u32 padding;
	s64 result;
	/* Six arguments and two zeros, so that a masked index is always in bounds. */
	u64 arguments[8];
	/* The kernel's socket that the call started to connect, if known. */
	u64 connecting;
	/* Only for io_uring requests. */
	struct submission submission;
};

/*
 * The first bytes of a kernel object, read with one helper call: most of the members that are used
 * are near its start.
 */
#define HEAD_BYTES 96

struct head {
	u64 words[HEAD_BYTES / 8];
};

/*
 * Buffer in which a record is built. The fixed part ends at FIXED_BYTES_MAX, whatever its size, and
 * the tail follows, so that the record is contiguous. The bytes after the tail are unused; they let
 * the verifier prove the bounds.
 *
 * One buffer per CPU is enough only while preemption is disabled. So every program that uses the
 * buffer must do so within WITHOUT_PREEMPTION (preemption.h).
 */
struct scratch {
	struct call call;
	/*
	 * A copy of `struct pt_regs` (168 bytes on x86-64, 336 on arm64), only used if the kernel
	 * does not provide its type.
	 */
	u64 registers[48];
	u32 tail_bytes;
	/* FILE_* flags of the path that was appended last. */
	u32 path_flags;
	/*
	 * The copied head of a dentry or an inode. It is not on the stack, because kernels before
	 * 6.13 limit the stack of all nested calls to 512 bytes.
	 */
	struct head head;
	/*
	 * The file system and the mount of the file that `fill_file` described last, and for a file
	 * of an overlay the real file in its layer.
	 */
	struct super_block *super;
	struct vfsmount *mount;
	struct file_identity in_layer;
	/* A standard stream, before it is appended. */
	struct file_object stream_file;
	struct socket_object stream_socket;
	struct inherited_descriptor inherited;
	/*
	 * This member uses no memory. It puts the types of all records into the BTF, where a test
	 * compares them with abi.rs: compilers emit BTF only for types that a map refers to.
	 */
	union every_record layouts[0];
	u8 bytes[FIXED_BYTES_MAX + TAIL_BYTES_MAX + FIXED_BYTES_MAX] __attribute__((aligned(8)));
};

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, u32);
	__type(value, struct scratch);
} scratches SEC(".maps");

static __always_inline struct scratch *scratch_of_cpu(void)
{
	u32 zero = 0;

	return bpf_map_lookup_elem(&scratches, &zero);
}

/* Copies registers for which the kernel provides no type. They are too large for the stack. */
static __always_inline struct pt_regs *copied_registers(u64 address)
{
	struct scratch *scratch = scratch_of_cpu();
	u32 bytes = bpf_core_type_size(struct pt_regs);

	if (!scratch || bytes > sizeof(scratch->registers))
		return NULL;
	if (bpf_probe_read_kernel(scratch->registers, bytes, (void *)address))
		return NULL;
	return (struct pt_regs *)scratch->registers;
}

/* The fixed part of a record that ends where the tail begins. */
#define FIXED_PART(type, scratch) \
	((struct type *)&(scratch)->bytes[FIXED_BYTES_MAX - sizeof(struct type)])

/* Starts a record with a zeroed fixed part and an empty tail. */
#define START_RECORD(type, scratch)                                            \
	({                                                                     \
		_Static_assert(sizeof(struct type) % 8 == 0 &&                 \
				       sizeof(struct type) <= FIXED_BYTES_MAX, \
			       "fixed part");                                  \
		struct type *record_ = FIXED_PART(type, scratch);              \
		__builtin_memset(record_, 0, sizeof(*record_));                \
		(scratch)->tail_bytes = 0;                                     \
		record_;                                                       \
	})
