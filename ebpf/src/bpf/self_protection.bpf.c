/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Detects access to the agent: signals, debuggers, its memory and descriptors, its BPF programs and
 * maps.
 *
 * This is a separate object with its own ring buffer, so that it does not depend on the rules, and
 * a flood of captured events cannot displace its events.
 */
#include "self_protection.h"
#include "program_slot.h"
#include "rate.h"
#include "registers.h"

const volatile u32 config_own_pid = 0;

#define RING_BYTES (256 * 1024)
/* Of the similar events of one process, 32 are reported at once, and then one in a second. */
#define REPEAT_INTERVAL_NS 1000000000ULL
#define REPEAT_BURST_NS (32 * REPEAT_INTERVAL_NS)

struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, RING_BYTES);
} tamper_events SEC(".maps");

/* Why an event was not reported. */
enum unreported {
	/* The ring buffer was fuller than `share_of` allows for the event. */
	UNREPORTED_DROPPED = 0,
	/* The process has caused too many similar events. */
	UNREPORTED_REPEATED = 1,
	UNREPORTED_COUNT = 2,
};

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, UNREPORTED_COUNT);
	__type(key, u32);
	__type(value, u64);
} unreported_events SEC(".maps");

/* The key of a rate limit. Events that are equal in all of these count as similar. */
struct repeated_event {
	u32 pid;
	u32 action;
	u32 detail;
	u32 denied;
};

/* The state of each rate limit (see rate.h). The limit of an evicted entry starts again. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 1024);
	__type(key, struct repeated_event);
	__type(value, u64);
} event_rates SEC(".maps");

/* Parent, threads, programs, maps and links of the agent. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 4096);
	__type(key, struct own_object);
	__type(value, u8);
} own_objects SEC(".maps");

/* File operations of /proc/<pid>/mem, stored when the agent opens its own. Null until then. */
const struct file_operations *memory_operations = NULL;

/*
 * A description of each process that has recently executed a program, by PID. User space needs it
 * for processes that have exited, and so have left /proc, before it receives their events.
 */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 1024);
	__type(key, u32);
	__type(value, struct actor);
} executed SEC(".maps");

/*
 * The last signal that could terminate the agent. If the map is pinned, it outlives the agent and
 * shows which process killed it.
 */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, u32);
	__type(value, struct tamper_event);
} last_signal SEC(".maps");

static __always_inline bool is_own(u32 kind, u32 id)
{
	struct own_object key = { .kind = kind, .id = id };

	return bpf_map_lookup_elem(&own_objects, &key);
}

static __always_inline void describe_arguments(struct actor *out, struct task_struct *task)
{
	u64 start = BPF_CORE_READ(task, mm, arg_start);
	u64 bytes = BPF_CORE_READ(task, mm, arg_end) - start;

	if (bytes > sizeof(out->arguments))
		bytes = sizeof(out->arguments);
	bpf_probe_read_user(out->arguments, bytes, (void *)start);
}

static __always_inline void describe_current(struct actor *out)
{
	struct task_struct *task = current_task();
	struct task_struct *parent = BPF_CORE_READ(task, real_parent);
	const unsigned char *program = BPF_CORE_READ(task, mm, exe_file, f_path.dentry,
						     d_name.name);

	__builtin_memset(out, 0, sizeof(*out));
	out->started_boot_ns = BPF_CORE_READ(task, group_leader, start_boottime);
	out->cgroup = bpf_get_current_cgroup_id();
	out->pid = current_pid();
	out->parent_pid = pid_of(parent);
	out->uid = BPF_CORE_READ(task, cred, euid.val);
	out->login_uid = login_uid_of(task);
	BPF_CORE_READ_INTO(&out->name, task, group_leader, comm);
	BPF_CORE_READ_INTO(&out->parent_name, parent, comm);
	bpf_probe_read_kernel_str(out->program, sizeof(out->program), program);
	describe_arguments(out, task);
}

static __always_inline void fill_event(struct tamper_event *event, u32 action, u32 detail,
				       s64 result)
{
	__builtin_memset(event, 0, sizeof(*event));
	event->boot_ns = bpf_ktime_get_boot_ns();
	event->action = action;
	event->detail = detail;
	event->result = result;
	describe_current(&event->actor);
}

static __always_inline void count_unreported(u32 reason)
{
	u64 *count = bpf_map_lookup_elem(&unreported_events, &reason);

	if (count)
		__sync_fetch_and_add(count, 1);
}

/*
 * Returns how far an event may fill the ring buffer, so that many minor events leave space for a
 * serious one.
 */
static __always_inline u32 share_of(const struct tamper_event *event)
{
	u32 command = event->detail;

	if (event->action == TAMPER_BPF &&
	    (command == BPF_PROG_GET_FD_BY_ID || command == BPF_MAP_GET_FD_BY_ID ||
	     command == BPF_LINK_GET_FD_BY_ID))
		return RING_BYTES / 4;
	return event->result < 0 ? RING_BYTES / 2 : RING_BYTES;
}

static __always_inline void report(struct tamper_event *event)
{
	struct repeated_event key = { event->actor.pid, event->action, event->detail,
				      event->result < 0 };

	if (key_exceeds_rate(&event_rates, &key, REPEAT_INTERVAL_NS, REPEAT_BURST_NS))
		count_unreported(UNREPORTED_REPEATED);
	else if (bpf_ringbuf_query(&tamper_events, BPF_RB_AVAIL_DATA) > share_of(event) ||
		 bpf_ringbuf_output(&tamper_events, event, sizeof(*event), BPF_RB_FORCE_WAKEUP))
		count_unreported(UNREPORTED_DROPPED);
}

static __always_inline int report_access(u32 action, u32 detail, s64 result,
					 struct own_object object)
{
	struct tamper_event event;

	fill_event(&event, action, detail, result);
	event.object = object.id;
	event.kind = object.kind;
	report(&event);
	return 0;
}

#define SIGHUP 1
#define SIGUSR1 10
#define SIGPIPE 13
#define SIGCHLD 17
#define SIGCONT 18
#define SIGURG 23
#define SIGWINCH 28

/*
 * SIGHUP and SIGUSR1 are requests that the agent handles; the other signals neither terminate nor
 * stop it.
 */
static __always_inline bool is_harmless(int signal)
{
	switch (signal) {
	case SIGHUP:
	case SIGUSR1:
	case SIGPIPE:
	case SIGCHLD:
	case SIGCONT:
	case SIGURG:
	case SIGWINCH:
		return true;
	default:
		return false;
	}
}

/*
 * Returns whether the kernel itself sent a signal. `info` is a pointer to a siginfo, or 0 for a
 * signal on behalf of a process, or 1 for a signal of the kernel.
 */
static __always_inline bool is_from_kernel(u64 info)
{
	if (info <= 1)
		return info;
	return BPF_CORE_READ((struct kernel_siginfo *)info, si_code) > 0;
}

SEC("tp_btf/signal_generate")
int BPF_PROG(on_signal, int signal, u64 info, struct task_struct *target)
{
	struct tamper_event event, *last;
	u32 zero = 0, pid = pid_of(target);

	if (pid != config_own_pid || is_harmless(signal) || current_pid() == config_own_pid)
		return 0;

	fill_event(&event, TAMPER_SIGNAL, signal, 0);
	event.object = is_from_kernel(info);
	report(&event);

	last = bpf_map_lookup_elem(&last_signal, &zero);
	if (last)
		__builtin_memcpy(last, &event, sizeof(*last));
	return 0;
}

SEC("tp_btf/sched_process_exec")
int BPF_PROG(on_executed)
{
	struct actor actor;

	if (!current_pid())
		return 0;
	describe_current(&actor);
	bpf_map_update_elem(&executed, &actor.pid, &actor, BPF_ANY);
	return 0;
}

enum watched_call {
	CALL_OTHER,
	CALL_OPEN,
	CALL_TRACE,
	CALL_READ_MEMORY,
	CALL_WRITE_MEMORY,
	CALL_TAKE_DESCRIPTOR,
	CALL_BPF,
	CALL_LIMIT,
};

/* Same number in all system call tables. */
#define NUMBER_OPENAT2 437
#define NUMBER_PIDFD_GETFD 438

/* Classifies a system call by its number in the 64-bit table. */
static __always_inline enum watched_call native_call(u32 number)
{
	switch (number) {
#if defined(__TARGET_ARCH_x86)
	case 2: /* open */
	case 85: /* creat */
	case 257: /* openat */
		return CALL_OPEN;
	case 101: /* ptrace */
	case 521: /* ptrace in the x32 ABI */
		return CALL_TRACE;
	case 310: /* process_vm_readv */
	case 539: /* process_vm_readv in the x32 ABI */
		return CALL_READ_MEMORY;
	case 311: /* process_vm_writev */
	case 540: /* process_vm_writev in the x32 ABI */
		return CALL_WRITE_MEMORY;
	case 321: /* bpf */
		return CALL_BPF;
	case 302: /* prlimit64 */
		return CALL_LIMIT;
#elif defined(__TARGET_ARCH_arm64)
	case 56: /* openat */
		return CALL_OPEN;
	case 117: /* ptrace */
		return CALL_TRACE;
	case 270: /* process_vm_readv */
		return CALL_READ_MEMORY;
	case 271: /* process_vm_writev */
		return CALL_WRITE_MEMORY;
	case 280: /* bpf */
		return CALL_BPF;
	case 261: /* prlimit64 */
		return CALL_LIMIT;
#endif
	case NUMBER_OPENAT2:
		return CALL_OPEN;
	case NUMBER_PIDFD_GETFD:
		return CALL_TAKE_DESCRIPTOR;
	default:
		return CALL_OTHER;
	}
}

/* Classifies a system call by its number in the 32-bit table. */
static __always_inline enum watched_call compat_call(u32 number)
{
	switch (number) {
	case 5: /* open */
	case 8: /* creat */
	case NUMBER_OPENAT2:
		return CALL_OPEN;
	case 26: /* ptrace */
		return CALL_TRACE;
#if defined(__TARGET_ARCH_x86)
	case 295: /* openat */
		return CALL_OPEN;
	case 347: /* process_vm_readv */
		return CALL_READ_MEMORY;
	case 348: /* process_vm_writev */
		return CALL_WRITE_MEMORY;
	case 357: /* bpf */
		return CALL_BPF;
	case 340: /* prlimit64 */
		return CALL_LIMIT;
#elif defined(__TARGET_ARCH_arm64)
	case 322: /* openat */
		return CALL_OPEN;
	case 376: /* process_vm_readv */
		return CALL_READ_MEMORY;
	case 377: /* process_vm_writev */
		return CALL_WRITE_MEMORY;
	case 386: /* bpf */
		return CALL_BPF;
	case 369: /* prlimit64 */
		return CALL_LIMIT;
#endif
	case NUMBER_PIDFD_GETFD:
		return CALL_TAKE_DESCRIPTOR;
	default:
		return CALL_OTHER;
	}
}

/*
 * Returns whether the number is that of a watched call in the 64-bit or the 32-bit table. This
 * cheap test rejects most calls before the task has to be read to find out which table applies.
 */
static __always_inline bool is_watched_somewhere(u32 number)
{
	return native_call(number) != CALL_OTHER || compat_call(number) != CALL_OTHER;
}

static __always_inline bool is_agent(struct pid *pid)
{
	return pid && is_own(OWN_THREAD, pid_in_node(pid));
}

/*
 * Returns whether an ID that the current task has passed to a system call names the agent. In
 * another PID namespace, the same number names another process.
 */
static __always_inline bool names_agent(u32 id)
{
	return is_own(OWN_THREAD, id) && uses_pids_of_node(current_task());
}

#define O_ACCMODE 3
#define PROC_SUPER_MAGIC 0x9fa0

/*
 * Returns true if the flags in the registers show that an open was read-only. For other calls, such
 * as openat2, it returns false. Unlike memory, registers cannot change after the kernel read them.
 */
static __always_inline bool opens_read_only(struct pt_regs *regs)
{
	switch (call_number(regs)) {
#if defined(__TARGET_ARCH_x86)
	case 2: /* open */
		return !(regs->si & O_ACCMODE);
	case 257: /* openat */
		return !(regs->dx & O_ACCMODE);
#elif defined(__TARGET_ARCH_arm64)
	case 56: /* openat */
		return !(regs->regs[2] & O_ACCMODE);
#endif
	default:
		return false;
	}
}

/* Called when the agent opens its own memory file at startup. */
static __always_inline int store_memory_operations(s64 result)
{
	struct file *file = file_of_fd(result);
	char name[8] = {};

	if (memory_operations || BPF_CORE_READ(file, f_inode, i_sb, s_magic) != PROC_SUPER_MAGIC)
		return 0;
	bpf_probe_read_kernel_str(name, sizeof(name),
				  BPF_CORE_READ(file, f_path.dentry, d_name.name));
	if (!__builtin_memcmp(name, "mem", 4))
		memory_operations = BPF_CORE_READ(file, f_op);
	return 0;
}

/*
 * Reports an open of a file in /proc/<agent>, if the file is `mem` or is opened for writing.
 * Reading the other files is harmless; ps does it. `is_read_only` is true if the flags of the call
 * prove that it only reads. `result` is the file descriptor that the open has returned.
 */
static __always_inline int check_open(s64 result, bool is_read_only)
{
	struct file *file = file_of_fd(result);
	struct proc_inode *entry;
	struct inode *inode;
	struct tamper_event event;
	char name[16] = {};
	bool writes;

	/*
	 * Most opens end here: they only read, and the file is not the memory of a process. Every
	 * /proc/<pid>/mem has the file operations `memory_operations`, which are null until known.
	 */
	if (is_read_only && memory_operations && BPF_CORE_READ(file, f_op) != memory_operations)
		return 0;

	inode = BPF_CORE_READ(file, f_inode);
	if (!file || BPF_CORE_READ(inode, i_sb, s_magic) != PROC_SUPER_MAGIC)
		return 0;

	/* An inode of /proc is embedded in a `proc_inode`, which names the process. */
	entry = (void *)inode - bpf_core_field_offset(struct proc_inode, vfs_inode);
	if (!is_agent(BPF_CORE_READ(entry, pid)))
		return 0;

	writes = BPF_CORE_READ(file, f_mode) & FMODE_WRITE;
	bpf_probe_read_kernel_str(name, sizeof(name),
				  BPF_CORE_READ(file, f_path.dentry, d_name.name));
	if (!writes && __builtin_memcmp(name, "mem", sizeof("mem")) != 0)
		return 0;

	fill_event(&event, TAMPER_PROC_FILE, writes, result);
	__builtin_memcpy(event.file, name, sizeof(name));
	report(&event);
	return 0;
}

#define PTRACE_ATTACH 16
#define PTRACE_SEIZE 0x4206

/*
 * Returns the PID of the process to which the current task has attached last, which is at the head
 * of its list. This is the PID in the node, whatever the namespace of the tracer is.
 */
static __always_inline u32 newest_tracee(void)
{
	struct task_struct___traced *tracer = (void *)current_task();
	u64 entry = (u64)BPF_CORE_READ(tracer, ptraced.next);
	struct task_struct *tracee =
		(void *)(entry - bpf_core_field_offset(struct task_struct___traced, ptrace_entry));

	return pid_of(tracee);
}

static __always_inline int check_trace(const u64 *arguments, s64 result)
{
	if (arguments[0] != PTRACE_ATTACH && arguments[0] != PTRACE_SEIZE)
		return 0;
	if (result ? !names_agent(arguments[1]) : newest_tracee() != config_own_pid)
		return 0;
	return report_access(TAMPER_TRACE, arguments[0], result, (struct own_object){});
}

static __always_inline int check_memory(const u64 *arguments, s64 result, bool writes)
{
	if (!names_agent(arguments[0]))
		return 0;
	return report_access(TAMPER_MEMORY, writes, result, (struct own_object){});
}

/* Reports a prlimit on the agent, unless the call has no new value and so only reads the limit. */
static __always_inline int check_limit(const u64 *arguments, s64 result)
{
	if (!arguments[2] || !names_agent(arguments[0]))
		return 0;
	return report_access(TAMPER_LIMIT, arguments[1], result, (struct own_object){});
}

static __always_inline int check_descriptor(const u64 *arguments, s64 result)
{
	struct file *pidfd = file_of_fd(arguments[0]);

	/* Since 6.9 the inode of a pidfd refers to the PID. Before, the file did. */
	if (!is_agent(BPF_CORE_READ(pidfd, private_data)) &&
	    !is_agent(BPF_CORE_READ(pidfd, f_inode, i_private)))
		return 0;
	return report_access(TAMPER_DESCRIPTOR, 0, result,
			     (struct own_object){ .id = arguments[1] });
}

/* Positions of an object's descriptor or ID in the attributes of bpf(2), in 32-bit words. */
#define WORD_FIRST 0
#define WORD_BATCH_MAP 9

static __always_inline u32 word_of(u64 attributes, u32 word)
{
	u32 value = 0;

	bpf_probe_read_user(&value, sizeof(value), (void *)(attributes + word * sizeof(value)));
	return value;
}

static __always_inline u32 map_id(u64 attributes, u32 word)
{
	struct bpf_map *map = BPF_CORE_READ(file_of_fd(word_of(attributes, word)), private_data);

	return BPF_CORE_READ(map, id);
}

static __always_inline u32 link_id(u64 attributes)
{
	struct bpf_link *link = BPF_CORE_READ(file_of_fd(word_of(attributes, WORD_FIRST)),
					      private_data);

	return BPF_CORE_READ(link, id);
}

/*
 * Returns the object that a command of bpf(2) requests by ID or changes. Commands that only read
 * are left out: they need a descriptor, and the request for the descriptor is reported.
 */
static __always_inline struct own_object object_of(u32 command, u64 attributes)
{
	switch (command) {
	case BPF_PROG_GET_FD_BY_ID:
		return (struct own_object){ OWN_PROGRAM, word_of(attributes, WORD_FIRST) };
	case BPF_MAP_GET_FD_BY_ID:
		return (struct own_object){ OWN_MAP, word_of(attributes, WORD_FIRST) };
	case BPF_LINK_GET_FD_BY_ID:
		return (struct own_object){ OWN_LINK, word_of(attributes, WORD_FIRST) };
	case BPF_MAP_UPDATE_ELEM:
	case BPF_MAP_DELETE_ELEM:
	case BPF_MAP_LOOKUP_AND_DELETE_ELEM:
	case BPF_MAP_FREEZE:
		return (struct own_object){ OWN_MAP, map_id(attributes, WORD_FIRST) };
	case BPF_MAP_LOOKUP_AND_DELETE_BATCH:
	case BPF_MAP_UPDATE_BATCH:
	case BPF_MAP_DELETE_BATCH:
		return (struct own_object){ OWN_MAP, map_id(attributes, WORD_BATCH_MAP) };
	case BPF_LINK_UPDATE:
	case BPF_LINK_DETACH:
		return (struct own_object){ OWN_LINK, link_id(attributes) };
	default:
		return (struct own_object){};
	}
}

static __always_inline int check_bpf(const u64 *arguments, s64 result)
{
	struct own_object object = object_of(arguments[0], arguments[1]);

	if (!object.kind || !is_own(object.kind, object.id))
		return 0;
	return report_access(TAMPER_BPF, arguments[0], result, object);
}

/* Checks a finished system call for access to the agent. */
static __always_inline int check_call(struct pt_regs *regs, long result)
{
	u32 number = call_number(regs);
	enum watched_call call;
	u64 arguments[6];
	bool compat;

	/* Most numbers are watched neither for 64-bit nor for 32-bit (`compat`) programs. */
	if (!is_watched_somewhere(number))
		return 0;

	compat = is_compat();
	call = compat ? compat_call(number) : native_call(number);
	if (call == CALL_OTHER || (call == CALL_OPEN && result < 0))
		return 0;

	/*
	 * The agent's own calls are not reported. It opens its own /proc/<pid>/mem at the start, so
	 * that this program learns how to recognise such files.
	 */
	if (current_pid() == config_own_pid)
		return call == CALL_OPEN ? store_memory_operations(result) : 0;
	if (call == CALL_OPEN)
		return check_open(result, !compat && opens_read_only(regs));

	if (compat)
		read_compat_arguments(arguments, regs);
	else
		read_native_arguments(arguments, regs);
	switch (call) {
	case CALL_TRACE:
		return check_trace(arguments, result);
	case CALL_READ_MEMORY:
		return check_memory(arguments, result, /* writes */ false);
	case CALL_WRITE_MEMORY:
		return check_memory(arguments, result, /* writes */ true);
	case CALL_TAKE_DESCRIPTOR:
		return check_descriptor(arguments, result);
	case CALL_BPF:
		return check_bpf(arguments, result);
	case CALL_LIMIT:
		return check_limit(arguments, result);
	default:
		return 0;
	}
}

PROGRAM_SLOT(empty_slot);

/*
 * Where possible, `on_sys_exit` of the sensor calls this program. Otherwise it is attached
 * separately.
 */
SEC("tp_btf/sys_exit")
int BPF_PROG(on_call, struct pt_regs *regs, long result)
{
	check_call(regs, result);
	USE_STACK_OF_TASK(ctx, empty_slot);
	return 0;
}

#ifdef DIRECT_READS
/* The same check for `perf_sys_exit` of the sensor. This program is never attached. */
SEC("tracepoint/raw_syscalls/sys_exit")
int on_perf_call(struct trace_event_raw_sys_exit *ctx)
{
	check_call(user_registers(), ctx->ret);
	return PASS_TO_PERF;
}
#endif

char LICENSE[] SEC("license") = "Dual BSD/GPL";
