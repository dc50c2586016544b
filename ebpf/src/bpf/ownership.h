/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Determines who could have put an executable or library at its path. */
#pragma once

#include "records.h"

/* Counts directories and mount crossings. A deeper file is never reported as root-owned. */
#define OWNERSHIP_STEPS_MAX 32
#define FUSE_SUPER_MAGIC 0x65735546

static __always_inline struct mount *file_mount(struct file *file)
{
	return (void *)BPF_CORE_READ(file, f_path.mnt) - bpf_core_field_offset(struct mount, mnt);
}

/* Must match `is_root_owned` in node-agent/enrich/src/linux_host/ownership.rs. */
__noinline int is_root_owned(u64 dentry_ptr)
{
	struct inode *inode = BPF_CORE_READ((struct dentry *)dentry_ptr, d_inode);
	u16 mode = BPF_CORE_READ(inode, i_mode);

	if (BPF_CORE_READ(inode, i_uid.val) || mode & S_IWOTH)
		return false;
	return !(mode & S_IWGRP) || mode & S_ISVTX;
}

/* Returns whether only root can write to a file and to each directory above it. */
__noinline int is_path_root_owned(u64 file_ptr)
{
	struct dentry *dentry = BPF_CORE_READ((struct file *)file_ptr, f_path.dentry);
	struct mount *mount = file_mount((void *)file_ptr);

	if (!is_root_owned((u64)dentry))
		return false;
	for (int step = 0; step < OWNERSHIP_STEPS_MAX; step++) {
		if (dentry == BPF_CORE_READ(mount, mnt.mnt_root)) {
			struct mount *parent = BPF_CORE_READ(mount, mnt_parent);

			if (parent == mount)
				return true;
			dentry = BPF_CORE_READ(mount, mnt_mountpoint);
			mount = parent;
			continue;
		}

		dentry = BPF_CORE_READ(dentry, d_parent);
		if (!is_root_owned((u64)dentry))
			return false;
	}
	return false;
}

static __always_inline bool is_mounted_file(struct file *file)
{
	return BPF_CORE_READ(file, f_path.dentry) == BPF_CORE_READ(file, f_path.mnt, mnt_root);
}

/* Returns whether an unprivileged user may have chosen a file's name or attributes by mounting. */
static __always_inline bool is_on_user_mount(struct file *file)
{
	struct super_block *sb = BPF_CORE_READ(file, f_inode, i_sb);
	struct mount *mount = file_mount(file);

	return BPF_CORE_READ(sb, s_user_ns, level) ||
	       BPF_CORE_READ(sb, s_magic) == FUSE_SUPER_MAGIC ||
	       (is_mounted_file(file) && BPF_CORE_READ(mount, mnt_ns, user_ns, level));
}

/* Returns the `EXEC_*` flags that describe the location of a task's executable. */
__noinline u32 exe_location_flags(u64 task_ptr)
{
	struct task_struct *task = (void *)task_ptr;
	struct file *file = BPF_CORE_READ(task, mm, exe_file);
	struct mount *mount = file_mount(file);

	if (BPF_CORE_READ(mount, mnt_ns) != BPF_CORE_READ(task, nsproxy, mnt_ns))
		return EXEC_DETACHED;
	if (is_on_user_mount(file))
		return EXEC_USER_MOUNT;
	return is_path_root_owned((u64)file) ? EXEC_ROOT_OWNED : 0;
}

/* Like `exe_location_flags`, but ignores directories, because no rule trusts a library's path. */
__noinline u32 library_location_flags(u64 file_ptr)
{
	struct file *file = (void *)file_ptr;

	if (is_on_user_mount(file))
		return EXEC_USER_MOUNT;
	return is_root_owned((u64)BPF_CORE_READ(file, f_path.dentry)) ? EXEC_ROOT_OWNED : 0;
}
