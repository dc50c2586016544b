/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Denies access to the agent with BPF LSM. With `self_protection.enforce`, the agent loads this
 * object instead of self_protection.bpf.c, whose programs it includes.
 *
 * The links are not pinned: nothing is denied after the agent has exited.
 */
#include "self_protection.bpf.c"

#define ENOENT 2
/*
 * Denials return EACCES. EPERM would be -1, which clang computes by a negation, and the verifier of
 * Linux 6.12 cannot prove that the result is a valid return value.
 */
#define EACCES 13
#define ENOSPC 28
#define EALREADY 114

#define MAY_WRITE 0x02
#define MAY_ACCESS 0x10
#define PTRACE_MODE_ATTACH 0x02
#define PTRACE_MODE_FSCREDS 0x08

/* A command of fcntl that the kernel does not have; see enforcement.rs. */
#define F_PROTECT 0x7ce1
/* A protected directory also protects what is up to this many levels below it. */
#define DEPTH_MAX 4

/*
 * The agent's descriptor of each protected file. The key is the address of the inode, which is
 * valid while the descriptor is open. Inode numbers are not unique: they repeat in btrfs
 * subvolumes.
 */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 1024);
	__type(key, u64);
	__type(value, u32);
} protected_files SEC(".maps");

/* The managers are init, the parent of the agent, and all processes outside of a nested node. */
static __always_inline bool is_agent_or_manager(void)
{
	u32 pid = current_pid();

	return pid == config_own_pid || pid <= 1 || is_own(OWN_PARENT, pid);
}

__noinline int report_denied(u32 action, u32 detail, u32 object)
{
	return report_access(action, detail, -EACCES, (struct own_object){ .id = object });
}

/*
 * Denies signals that would stop or terminate the agent. Signals that the kernel itself sends, for
 * the OOM killer or a terminal, do not pass this hook.
 */
SEC("lsm/task_kill")
int BPF_PROG(deny_signal, struct task_struct *target, void *info, int signal)
{
	if (pid_of(target) != config_own_pid || !signal || is_harmless(signal) ||
	    is_agent_or_manager())
		return 0;
	report_denied(TAMPER_SIGNAL, signal, 0);
	return -EACCES;
}

/*
 * Denies debuggers, and access to the agent's memory and descriptors. `on_call` reports the failed
 * system calls, except for opens in /proc, which are reported here.
 */
SEC("lsm/ptrace_access_check")
int BPF_PROG(deny_trace, struct task_struct *target, unsigned int mode)
{
	if (pid_of(target) != config_own_pid || !(mode & PTRACE_MODE_ATTACH) ||
	    is_agent_or_manager())
		return 0;
	if (mode & PTRACE_MODE_FSCREDS)
		report_denied(TAMPER_PROC_FILE, 0, 0);
	return -EACCES;
}

/*
 * Denies descriptors of the agent's maps: even a read-only descriptor lets a process load a program
 * that writes the map. The error is ENOENT, because tools that list all maps stop at any other
 * error. `on_call` reports the failed call.
 */
SEC("lsm/bpf_map")
int BPF_PROG(deny_map, struct bpf_map *map)
{
	return is_own(OWN_MAP, map->id) && !is_agent_or_manager() ? -ENOENT : 0;
}

/*
 * Denies descriptors of the agent's links. If a process pinned a link, these programs would stay
 * attached and lock out the next run of the agent.
 */
SEC("lsm/bpf")
int BPF_PROG(deny_bpf_link, int command, void *attributes)
{
	u32 id = 0;

	if (command != BPF_LINK_GET_FD_BY_ID)
		return 0;
	bpf_probe_read_kernel(&id, sizeof(id), attributes);
	return is_own(OWN_LINK, id) && !is_agent_or_manager() ? -ENOENT : 0;
}

/* Returns whether the file or a directory above it is protected from the current process. */
static __always_inline bool is_protected(struct dentry *dentry, bool reports)
{
	u32 *descriptor = NULL;

	for (int depth = 0; depth <= DEPTH_MAX && !descriptor; depth++) {
		u64 inode = (u64)BPF_CORE_READ(dentry, d_inode);

		descriptor = bpf_map_lookup_elem(&protected_files, &inode);
		dentry = BPF_CORE_READ(dentry, d_parent);
	}

	if (!descriptor || is_agent_or_manager())
		return false;
	if (reports)
		report_denied(TAMPER_FILE, 0, *descriptor);
	return true;
}

/*
 * Denies opens for writing, truncation, and all changes of the entries of a directory. A denied
 * access(2) is not reported, because it only asks for the permission.
 */
SEC("lsm/inode_permission")
int BPF_PROG(deny_write, struct inode *inode, int mask)
{
	if (!(mask & MAY_WRITE))
		return 0;
	return is_protected(dentry_of_alias(BPF_CORE_READ(inode, i_dentry.first)),
			    !(mask & MAY_ACCESS))
		       ? -EACCES
		       : 0;
}

SEC("lsm/inode_unlink")
int BPF_PROG(deny_unlink, struct inode *directory, struct dentry *dentry)
{
	return is_protected(dentry, true) ? -EACCES : 0;
}

SEC("lsm/inode_rmdir")
int BPF_PROG(deny_rmdir, struct inode *directory, struct dentry *dentry)
{
	return is_protected(dentry, true) ? -EACCES : 0;
}

/* Denies hard links, because a new name outside the protected directory would not be protected. */
SEC("lsm/inode_link")
int BPF_PROG(deny_link, struct dentry *source)
{
	return is_protected(source, true) ? -EACCES : 0;
}

SEC("lsm/inode_rename")
int BPF_PROG(deny_rename, struct inode *from, struct dentry *source, struct inode *to,
	     struct dentry *target)
{
	return is_protected(source, true) || is_protected(target, true) ? -EACCES : 0;
}

/*
 * Adds a file to `protected_files` when the agent calls fcntl with F_PROTECT. Success is reported
 * as EALREADY. The kernel never returns that error here, so it proves that these programs are
 * active.
 */
SEC("lsm/file_fcntl")
int BPF_PROG(protect_file, struct file *file, unsigned int command, unsigned long argument)
{
	u64 inode = (u64)BPF_CORE_READ(file, f_inode);
	u32 descriptor = argument;

	if (command != F_PROTECT || current_pid() != config_own_pid)
		return 0;
	return bpf_map_update_elem(&protected_files, &inode, &descriptor, BPF_ANY) ? -ENOSPC
										   : -EALREADY;
}
