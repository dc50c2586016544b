/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Detects tampering with the agent: signals, debuggers, resource limit changes, and access to its
 * memory, file descriptors, BPF programs and maps.
 *
 * This is a separate object with its own ring buffer, so it works regardless of the rules and can't
 * be drowned out by a flood of captured events.
 */
#include "self_protection.h"
#include "program_slot.h"
#include "rate.h"
#include "registers.h"
#include "watched_syscalls.h"

const volatile u32 config_own_pid = 0;

#define RING_BYTES (256 * 1024)
/* Allow one event per second for each `rate_limit_key`, with a burst of 32. */
#define RATE_LIMIT_INTERVAL_NS 1000000000ULL
#define RATE_LIMIT_BURST_NS (32 * RATE_LIMIT_INTERVAL_NS)

struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, RING_BYTES);
} tamper_events SEC(".maps");

/* Why an event was not reported. */
enum unreported_reason {
	/* Ring buffer usage was above the event's `ring_quota`. */
	UNREPORTED_DROPPED = 0,
	/* The event exceeded the rate limit for its `rate_limit_key`. */
	UNREPORTED_RATE_LIMITED = 1,
	UNREPORTED_COUNT = 2,
};

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, UNREPORTED_COUNT);
	__type(key, u32);
	__type(value, u64);
} unreported_events SEC(".maps");

struct rate_limit_key {
	u32 pid;
	u32 action;
	u32 detail;
	u32 denied;
};

/* Rate limiter state (see rate.h). Evicting an entry resets its limiter. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 1024);
	__type(key, struct rate_limit_key);
	__type(value, u64);
} rate_limiters SEC(".maps");

/* The agent's parent, threads, programs, maps and links. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 4096);
	__type(key, struct own_object);
	__type(value, u8);
} own_objects SEC(".maps");

/* The file operations for /proc/<pid>/mem. NULL until the agent opens its own `mem` file. */
const struct file_operations *proc_mem_fops = NULL;

/*
 * Processes that recently called exec, keyed by PID. User space falls back to this map when a
 * process disappears from /proc before its events are handled.
 */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 1024);
	__type(key, u32);
	__type(value, struct actor);
} recent_execs SEC(".maps");

/*
 * The last potentially fatal signal sent to the agent by another process or the kernel. If the map
 * is pinned, it outlives the agent and shows which process killed the agent.
 */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, u32);
	__type(value, struct tamper_event);
} last_signal SEC(".maps");

static __always_inline bool is_agent_object(u32 kind, u32 id)
{
	struct own_object key = { .kind = kind, .id = id };

	return bpf_map_lookup_elem(&own_objects, &key);
}

static __always_inline void fill_actor_cmdline(struct actor *out, struct task_struct *task)
{
	u64 start = BPF_CORE_READ(task, mm, arg_start);
	u64 bytes = BPF_CORE_READ(task, mm, arg_end) - start;

	if (bytes > sizeof(out->arguments))
		bytes = sizeof(out->arguments);
	bpf_probe_read_user(out->arguments, bytes, (void *)start);
}

static __always_inline void fill_current_actor(struct actor *out)
{
	struct task_struct *task = current_task();
	struct task_struct *parent = BPF_CORE_READ(task, real_parent);
	const unsigned char *program = BPF_CORE_READ(task, mm, exe_file, f_path.dentry,
						     d_name.name);

	__builtin_memset(out, 0, sizeof(*out));
	out->started_boot_ns = BPF_CORE_READ(task, group_leader, start_boottime);
	out->cgroup = bpf_get_current_cgroup_id();
	out->pid = current_pid();
	out->parent_pid = task_pid(parent);
	out->uid = BPF_CORE_READ(task, cred, euid.val);
	out->login_uid = task_loginuid(task);
	BPF_CORE_READ_INTO(&out->name, task, group_leader, comm);
	BPF_CORE_READ_INTO(&out->parent_name, parent, comm);
	bpf_probe_read_kernel_str(out->program, sizeof(out->program), program);
	fill_actor_cmdline(out, task);
}

static __always_inline void fill_event(struct tamper_event *event, u32 action, u32 detail,
				       s64 result)
{
	__builtin_memset(event, 0, sizeof(*event));
	event->boot_ns = bpf_ktime_get_boot_ns();
	event->action = action;
	event->detail = detail;
	event->result = result;
	fill_current_actor(&event->actor);
}

static __always_inline void count_unreported(u32 reason)
{
	u64 *count = bpf_map_lookup_elem(&unreported_events, &reason);

	if (count)
		__sync_fetch_and_add(count, 1);
}

/*
 * Returns the ring buffer usage above which the event is dropped. Minor events get a lower quota so
 * that they can't crowd out serious ones.
 */
static __always_inline u32 ring_quota(const struct tamper_event *event)
{
	u32 cmd = event->detail;

	if (event->action == TAMPER_BPF &&
	    (cmd == BPF_PROG_GET_FD_BY_ID || cmd == BPF_MAP_GET_FD_BY_ID ||
	     cmd == BPF_LINK_GET_FD_BY_ID))
		return RING_BYTES / 4;
	return event->result < 0 ? RING_BYTES / 2 : RING_BYTES;
}

static __always_inline void report(struct tamper_event *event)
{
	struct rate_limit_key key = { event->actor.pid, event->action, event->detail,
				      event->result < 0 };

	if (key_exceeds_rate(&rate_limiters, &key, RATE_LIMIT_INTERVAL_NS, RATE_LIMIT_BURST_NS))
		count_unreported(UNREPORTED_RATE_LIMITED);
	else if (bpf_ringbuf_query(&tamper_events, BPF_RB_AVAIL_DATA) > ring_quota(event) ||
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
 * Returns whether the agent keeps running after a signal. It handles SIGHUP and SIGUSR1, and the
 * other signals listed here don't terminate or stop it.
 */
static __always_inline bool is_harmless_signal(int sig)
{
	switch (sig) {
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
 * Returns whether the kernel itself sent a signal. `info` is a siginfo pointer, SEND_SIG_NOINFO (0)
 * for a signal sent on behalf of a process, or SEND_SIG_PRIV (1) for a kernel-generated signal.
 */
static __always_inline bool is_from_kernel(u64 info)
{
	if (info <= 1)
		return info;
	return BPF_CORE_READ((struct kernel_siginfo *)info, si_code) > 0;
}

SEC("tp_btf/signal_generate")
int BPF_PROG(on_signal, int sig, u64 info, struct task_struct *target)
{
	struct tamper_event event, *last;
	u32 zero = 0, pid = task_pid(target);

	if (pid != config_own_pid || is_harmless_signal(sig) || current_pid() == config_own_pid)
		return 0;

	fill_event(&event, TAMPER_SIGNAL, sig, 0);
	event.object = is_from_kernel(info);
	report(&event);

	last = bpf_map_lookup_elem(&last_signal, &zero);
	if (last)
		__builtin_memcpy(last, &event, sizeof(*last));
	return 0;
}

SEC("tp_btf/sched_process_exec")
int BPF_PROG(on_process_exec)
{
	struct actor actor;

	if (!current_pid())
		return 0;
	fill_current_actor(&actor);
	bpf_map_update_elem(&recent_execs, &actor.pid, &actor, BPF_ANY);
	return 0;
}

static __always_inline bool is_agent(struct pid *pid)
{
	return pid && is_agent_object(OWN_THREAD, pid_in_node(pid));
}

/*
 * Returns whether a PID argument from the current task refers to the agent. In another PID
 * namespace, the same number refers to a different process.
 */
static __always_inline bool is_agent_vpid(u32 vpid)
{
	return is_agent_object(OWN_THREAD, vpid) && is_in_node_pid_ns(current_task());
}

#define O_ACCMODE 3

/*
 * Returns true if the flags argument shows that an open was read-only. Only trusts flags passed in
 * a register: openat2 passes them in user memory, where they can change after the kernel reads
 * them.
 */
static __always_inline bool is_read_only_open(struct pt_regs *regs)
{
	switch (syscall_nr(regs)) {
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

/* Initializes `proc_mem_fops` when the agent opens its own /proc/<pid>/mem at startup. */
static __always_inline int save_proc_mem_fops(s64 fd)
{
	struct file *file = fd_to_file(fd);
	char name[8] = {};

	if (proc_mem_fops || BPF_CORE_READ(file, f_inode, i_sb, s_magic) != PROC_SUPER_MAGIC)
		return 0;
	bpf_probe_read_kernel_str(name, sizeof(name),
				  BPF_CORE_READ(file, f_path.dentry, d_name.name));
	if (!__builtin_memcmp(name, "mem", 4))
		proc_mem_fops = BPF_CORE_READ(file, f_op);
	return 0;
}

/*
 * Reports an open under /proc/<agent> if the file is `mem` or was opened for writing. Reading the
 * other files is harmless, and ps does it routinely.
 */
static __always_inline int check_open(s64 fd, bool known_read_only)
{
	struct file *file = fd_to_file(fd);
	struct proc_inode *proc_inode;
	struct inode *inode;
	struct tamper_event event;
	char name[16] = {};
	bool is_write;

	/* Fast path: a read-only open of anything other than /proc/<pid>/mem. */
	if (known_read_only && proc_mem_fops && BPF_CORE_READ(file, f_op) != proc_mem_fops)
		return 0;

	inode = BPF_CORE_READ(file, f_inode);
	if (!file || BPF_CORE_READ(inode, i_sb, s_magic) != PROC_SUPER_MAGIC)
		return 0;

	/* A procfs inode is embedded in a `proc_inode`, which identifies the process. */
	proc_inode = (void *)inode - bpf_core_field_offset(struct proc_inode, vfs_inode);
	if (!is_agent(BPF_CORE_READ(proc_inode, pid)))
		return 0;

	is_write = BPF_CORE_READ(file, f_mode) & FMODE_WRITE;
	bpf_probe_read_kernel_str(name, sizeof(name),
				  BPF_CORE_READ(file, f_path.dentry, d_name.name));
	if (!is_write && __builtin_memcmp(name, "mem", sizeof("mem")) != 0)
		return 0;

	fill_event(&event, TAMPER_PROC_FILE, is_write, fd);
	__builtin_memcpy(event.file, name, sizeof(name));
	report(&event);
	return 0;
}

#define PTRACE_ATTACH 16
#define PTRACE_SEIZE 0x4206

/*
 * Returns the PID of the current task's most recent tracee, which is at the head of its `ptraced`
 * list. The PID is in the node's namespace, even if the tracer is in a different one.
 */
static __always_inline u32 newest_tracee(void)
{
	struct task_struct___traced *tracer = (void *)current_task();
	u64 entry = (u64)BPF_CORE_READ(tracer, ptraced.next);
	struct task_struct *tracee =
		(void *)(entry - bpf_core_field_offset(struct task_struct___traced, ptrace_entry));

	return task_pid(tracee);
}

static __always_inline int check_ptrace(const u64 *arguments, s64 result)
{
	if (arguments[0] != PTRACE_ATTACH && arguments[0] != PTRACE_SEIZE)
		return 0;
	if (result ? !is_agent_vpid(arguments[1]) : newest_tracee() != config_own_pid)
		return 0;
	return report_access(TAMPER_PTRACE, arguments[0], result, (struct own_object){});
}

static __always_inline int check_process_vm(const u64 *arguments, s64 result, bool is_write)
{
	if (!is_agent_vpid(arguments[0]))
		return 0;
	return report_access(TAMPER_PROCESS_VM, is_write, result, (struct own_object){});
}

/* Reports a prlimit call that targets the agent, unless it only reads the limit. */
static __always_inline int check_prlimit(const u64 *arguments, s64 result)
{
	if (!arguments[2] || !is_agent_vpid(arguments[0]))
		return 0;
	return report_access(TAMPER_PRLIMIT, arguments[1], result, (struct own_object){});
}

static __always_inline int check_pidfd_getfd(const u64 *arguments, s64 result)
{
	struct file *pidfd = fd_to_file(arguments[0]);

	/* A pidfd's `struct pid` is stored in the inode since 6.9, and in the file before that. */
	if (!is_agent(BPF_CORE_READ(pidfd, private_data)) &&
	    !is_agent(BPF_CORE_READ(pidfd, f_inode, i_private)))
		return 0;
	return report_access(TAMPER_PIDFD_GETFD, 0, result,
			     (struct own_object){ .id = arguments[1] });
}

/* Offsets of an object's file descriptor or ID in `union bpf_attr`, in 32-bit words. */
#define ATTR_FD_OR_ID 0
#define ATTR_BATCH_MAP_FD 9

static __always_inline u32 read_attr(u64 uattr, u32 word)
{
	u32 value = 0;

	bpf_probe_read_user(&value, sizeof(value), (void *)(uattr + word * sizeof(value)));
	return value;
}

static __always_inline u32 map_id(u64 uattr, u32 word)
{
	struct bpf_map *map = BPF_CORE_READ(fd_to_file(read_attr(uattr, word)), private_data);

	return BPF_CORE_READ(map, id);
}

static __always_inline u32 link_id(u64 uattr)
{
	struct bpf_link *link = BPF_CORE_READ(fd_to_file(read_attr(uattr, ATTR_FD_OR_ID)),
					      private_data);

	return BPF_CORE_READ(link, id);
}

/*
 * Returns the object that a bpf(2) command modifies or opens by ID. Read-only commands are ignored
 * because they need a file descriptor, and obtaining one is already reported.
 */
static __always_inline struct own_object target_object(u32 cmd, u64 uattr)
{
	switch (cmd) {
	case BPF_PROG_GET_FD_BY_ID:
		return (struct own_object){ OWN_PROGRAM, read_attr(uattr, ATTR_FD_OR_ID) };
	case BPF_MAP_GET_FD_BY_ID:
		return (struct own_object){ OWN_MAP, read_attr(uattr, ATTR_FD_OR_ID) };
	case BPF_LINK_GET_FD_BY_ID:
		return (struct own_object){ OWN_LINK, read_attr(uattr, ATTR_FD_OR_ID) };
	case BPF_MAP_UPDATE_ELEM:
	case BPF_MAP_DELETE_ELEM:
	case BPF_MAP_LOOKUP_AND_DELETE_ELEM:
	case BPF_MAP_FREEZE:
		return (struct own_object){ OWN_MAP, map_id(uattr, ATTR_FD_OR_ID) };
	case BPF_MAP_LOOKUP_AND_DELETE_BATCH:
	case BPF_MAP_UPDATE_BATCH:
	case BPF_MAP_DELETE_BATCH:
		return (struct own_object){ OWN_MAP, map_id(uattr, ATTR_BATCH_MAP_FD) };
	case BPF_LINK_UPDATE:
	case BPF_LINK_DETACH:
		return (struct own_object){ OWN_LINK, link_id(uattr) };
	default:
		return (struct own_object){};
	}
}

static __always_inline int check_bpf(const u64 *arguments, s64 result)
{
	struct own_object object = target_object(arguments[0], arguments[1]);

	if (!object.kind || !is_agent_object(object.kind, object.id))
		return 0;
	return report_access(TAMPER_BPF, arguments[0], result, object);
}

/* Checks a completed syscall for access to the agent. */
static __always_inline int check_syscall(struct pt_regs *regs, long result)
{
	u32 nr = syscall_nr(regs);
	enum watched_syscall syscall;
	u64 arguments[6];
	bool compat;

	compat = in_compat_syscall();
	syscall = classify_syscall(nr);
	if (syscall == SYSCALL_OTHER || (syscall == SYSCALL_OPEN && result < 0))
		return 0;

	/*
	 * Don't report the agent's own syscalls. The agent opens its /proc/<pid>/mem at startup so
	 * that this program can initialize `proc_mem_fops`.
	 */
	if (current_pid() == config_own_pid)
		return syscall == SYSCALL_OPEN ? save_proc_mem_fops(result) : 0;
	if (syscall == SYSCALL_OPEN)
		return check_open(result, !compat && is_read_only_open(regs));

	if (compat)
		read_compat_arguments(arguments, regs);
	else
		read_native_arguments(arguments, regs);
	switch (syscall) {
	case SYSCALL_PTRACE:
		return check_ptrace(arguments, result);
	case SYSCALL_PROCESS_VM_READV:
		return check_process_vm(arguments, result, /* is_write */ false);
	case SYSCALL_PROCESS_VM_WRITEV:
		return check_process_vm(arguments, result, /* is_write */ true);
	case SYSCALL_PIDFD_GETFD:
		return check_pidfd_getfd(arguments, result);
	case SYSCALL_BPF:
		return check_bpf(arguments, result);
	case SYSCALL_PRLIMIT:
		return check_prlimit(arguments, result);
	default:
		return 0;
	}
}

PROGRAM_SLOT(empty_slot);

/* Tail-called from the sensor's `on_sys_exit` if possible, and attached separately otherwise. */
SEC("tp_btf/sys_exit")
int BPF_PROG(on_call, struct pt_regs *regs, long result)
{
	check_syscall(regs, result);
	FORCE_TASK_STACK(ctx, empty_slot);
	return 0;
}

#ifdef DIRECT_READS
/* Like `on_call`, but tail-called from the sensor's `on_perf_event`. Never attached directly. */
SEC("fentry/perf_trace_run_bpf_submit")
int BPF_PROG(on_perf_call, struct trace_event_raw_sys_exit *event)
{
	return check_syscall(current_pt_regs(), BPF_CORE_READ(event, ret));
}
#endif

char LICENSE[] SEC("license") = "Dual BSD/GPL";
