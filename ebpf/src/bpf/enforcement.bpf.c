/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Uses BPF LSM to deny access to the agent. When `self_protection.enforce` is set, the agent loads
 * this object, which is a superset of self_protection.bpf.c.
 *
 * The links aren't pinned, so enforcement stops when the agent exits.
 */
#include "self_protection.bpf.c"

#define ENOENT 2
/*
 * Denials return EACCES rather than EPERM. -EPERM is -1, which clang computes with a negation, and
 * the Linux 6.12 verifier can't prove that the result is a valid return value.
 */
#define EACCES 13
#define ENOSPC 28
#define EALREADY 114

#define MAY_WRITE 0x02
#define MAY_ACCESS 0x10
#define PTRACE_MODE_ATTACH 0x02
#define PTRACE_MODE_FSCREDS 0x08

/* A private fcntl command; see enforcement.rs. */
#define F_PROTECT 0x7ce1
/* A private bpf(2) command, which tests whether the kernel still runs these programs. */
#define BPF_TEST_ENFORCEMENT 0x7ce1
/* A directory's protection extends this many levels deep. */
#define DEPTH_MAX 4

/*
 * The agent's file descriptor for each protected file, keyed by inode address. The address is valid
 * as long as the descriptor is open. Inode numbers wouldn't work because they aren't unique across
 * btrfs subvolumes.
 */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 1024);
	__type(key, u64);
	__type(value, u32);
} protected_files SEC(".maps");

/*
 * Returns whether the current process is exempt from enforcement. The agent, its parent and init
 * are exempt. If the agent runs on a nested node, so are processes outside that node.
 */
static __always_inline bool is_exempt_process(void)
{
	u32 pid = current_pid();

	return pid == config_own_pid || pid <= 1 || is_agent_object(OWN_PARENT, pid);
}

__noinline int report_denied(u32 action, u32 detail, u32 object)
{
	return report_access(action, detail, -EACCES, (struct own_object){ .id = object });
}

/*
 * Denies signals that would stop or terminate the agent. Kernel-generated signals, such as those
 * from the OOM killer or a terminal, bypass this hook.
 */
SEC("lsm/task_kill")
int BPF_PROG(deny_signal, struct task_struct *target, void *info, int sig)
{
	if (task_pid(target) != config_own_pid || !sig || is_harmless_signal(sig) ||
	    is_exempt_process())
		return 0;
	report_denied(TAMPER_SIGNAL, sig, 0);
	return -EACCES;
}

/*
 * Denies tracing the agent and accessing its memory or file descriptors. Opens under /proc are
 * reported here. Other denials are reported by `on_call` when the syscall fails.
 */
SEC("lsm/ptrace_access_check")
int BPF_PROG(deny_ptrace, struct task_struct *target, unsigned int mode)
{
	if (task_pid(target) != config_own_pid || !(mode & PTRACE_MODE_ATTACH) ||
	    is_exempt_process())
		return 0;
	if (mode & PTRACE_MODE_FSCREDS)
		report_denied(TAMPER_PROC_FILE, 0, 0);
	return -EACCES;
}

/*
 * Prevents non-exempt processes from opening the agent's maps. Even a read-only fd lets a process
 * load a program that writes to the map. Returns ENOENT because tools that list maps abort on any
 * other error. `on_call` reports the failed syscall.
 */
SEC("lsm/bpf_map")
int BPF_PROG(deny_map, struct bpf_map *map)
{
	return is_agent_object(OWN_MAP, map->id) && !is_exempt_process() ? -ENOENT : 0;
}

/*
 * Prevents non-exempt processes from opening the agent's BPF links. If a process pinned a link,
 * these programs would remain attached and lock out the agent after a restart.
 */
SEC("lsm/bpf")
int BPF_PROG(deny_bpf_link, int cmd, void *attr)
{
	u32 id = 0;

	if (cmd == BPF_TEST_ENFORCEMENT && current_pid() == config_own_pid)
		return -EALREADY;
	if (cmd != BPF_LINK_GET_FD_BY_ID)
		return 0;
	bpf_probe_read_kernel(&id, sizeof(id), attr);
	return is_agent_object(OWN_LINK, id) && !is_exempt_process() ? -ENOENT : 0;
}

/*
 * Returns whether the file or an ancestor within DEPTH_MAX levels is protected from the current
 * process. If so, and `should_report` is set, also reports the denial.
 */
static __always_inline bool is_protected(struct dentry *dentry, bool should_report)
{
	u32 *fd = NULL;

	for (int depth = 0; depth <= DEPTH_MAX && !fd; depth++) {
		u64 inode = (u64)BPF_CORE_READ(dentry, d_inode);

		fd = bpf_map_lookup_elem(&protected_files, &inode);
		dentry = BPF_CORE_READ(dentry, d_parent);
	}

	if (!fd || is_exempt_process())
		return false;
	if (should_report)
		report_denied(TAMPER_FILE, 0, *fd);
	return true;
}

/*
 * Denies opening for writing, truncating, and modifying directory entries. A denied access(2) isn't
 * reported because it's only a permission check.
 */
SEC("lsm/inode_permission")
int BPF_PROG(deny_write, struct inode *inode, int mask)
{
	if (!(mask & MAY_WRITE))
		return 0;
	return is_protected(alias_to_dentry(BPF_CORE_READ(inode, i_dentry.first)),
			    !(mask & MAY_ACCESS))
		       ? -EACCES
		       : 0;
}

SEC("lsm/inode_unlink")
int BPF_PROG(deny_unlink, struct inode *dir, struct dentry *dentry)
{
	return is_protected(dentry, true) ? -EACCES : 0;
}

SEC("lsm/inode_rmdir")
int BPF_PROG(deny_rmdir, struct inode *dir, struct dentry *dentry)
{
	return is_protected(dentry, true) ? -EACCES : 0;
}

/*
 * Denies hard links to protected files, because a new name outside the protected directory would
 * not be protected.
 */
SEC("lsm/inode_link")
int BPF_PROG(deny_link, struct dentry *source)
{
	return is_protected(source, true) ? -EACCES : 0;
}

SEC("lsm/inode_rename")
int BPF_PROG(deny_rename, struct inode *old_dir, struct dentry *source, struct inode *new_dir,
	     struct dentry *target)
{
	return is_protected(source, true) || is_protected(target, true) ? -EACCES : 0;
}

/*
 * Adds a file to `protected_files` when the agent calls fcntl with F_PROTECT. Success is reported
 * as EALREADY. The kernel never returns that error here, so the error proves that these programs
 * are active.
 */
SEC("lsm/file_fcntl")
int BPF_PROG(protect_file, struct file *file, unsigned int cmd, unsigned long arg)
{
	u64 inode = (u64)BPF_CORE_READ(file, f_inode);
	u32 fd = arg;

	if (cmd != F_PROTECT || current_pid() != config_own_pid)
		return 0;
	return bpf_map_update_elem(&protected_files, &inode, &fd, BPF_ANY) ? -ENOSPC : -EALREADY;
}
