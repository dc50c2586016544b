/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * The origin of an opened file: its own path in the root file system of the process, if it was
 * opened through a hard link, a bind mount or an overlay. It is read from the dentry cache, so it
 * needs no list of each container's files.
 */
#pragma once

#include "file_object.h"

/* Limit of cached names of one file that are followed. */
#define NAMES_MAX 64
/* FILESYSTEM_MAX_STACK_DEPTH */
#define OVERLAYS_MAX 2

static __always_inline struct vfsmount *root_mount(void)
{
	if (TASK_IS_TYPED)
		return bpf_get_current_task_btf()->fs->root.mnt;
	return BPF_CORE_READ(current_task(), fs, root.mnt);
}

/*
 * Returns the oldest cached dentry of an inode, other than `except`. That is usually the original
 * name, because a hard link is newer than its source.
 */
__noinline u64 oldest_name(u64 inode_address, u64 except)
{
	struct hlist_node *alias = BPF_CORE_READ((struct inode *)inode_address, i_dentry.first);
	u64 oldest = 0;

	for (int i = 0; i < NAMES_MAX && alias; i++) {
		struct dentry *dentry = dentry_of_alias(alias);

		if ((u64)dentry != except && !is_unlinked(dentry))
			oldest = (u64)dentry;
		alias = BPF_CORE_READ(alias, next);
	}
	return oldest;
}

/* Follows overlays down to the file system `wanted`. Returns null if the file is not on it. */
static __always_inline struct inode *inode_on(struct super_block *wanted, struct inode *inode,
					      bool writes)
{
	struct layers layers = {};

	for (int depth = 0; depth <= OVERLAYS_MAX; depth++) {
		struct super_block *super = BPF_CORE_READ(inode, i_sb);

		if (super == wanted)
			return inode;
		if (BPF_CORE_READ(super, s_magic) != OVERLAYFS_MAGIC)
			break;
		read_layers(&layers, inode);
		inode = layer_inode(&layers, writes);
	}
	return NULL;
}

/* Appends the names from a dentry up to a directory above it. Returns whether it was reached. */
__noinline int append_names_below(u64 dentry_address, u64 directory)
{
	struct scratch *scratch = scratch_of_cpu();
	struct dentry *dentry = (void *)dentry_address;
	u32 start;

	if (!scratch)
		return false;
	start = scratch->tail_bytes;
	for (int step = 0; step < PATH_STEPS_MAX; step++) {
		if ((u64)dentry == directory)
			return true;
		if (!append_name(scratch, start, BPF_CORE_READ(dentry, d_name.name)))
			break;
		dentry = BPF_CORE_READ(dentry, d_parent);
	}
	return false;
}

/*
 * Handles a hard link in an overlay, whose names can have separate inodes that share only the file
 * in the upper layer. Appends the oldest name within that layer, and returns the root inode of the
 * overlay. For all other files, it appends nothing and returns the inode unchanged.
 */
static __always_inline struct inode *append_upper_link(struct inode *inode)
{
	struct super_block *super = BPF_CORE_READ(inode, i_sb);
	struct layers layers = {};
	struct dentry *upper;
	u64 name;

	if (BPF_CORE_READ(super, s_magic) != OVERLAYFS_MAGIC || BPF_CORE_READ(inode, i_nlink) < 2)
		return inode;

	read_layers(&layers, inode);
	upper = layers.upper;
	name = upper ? oldest_name((u64)BPF_CORE_READ(upper, d_inode), 0) : 0;
	if (!name)
		return inode;

	inode = BPF_CORE_READ(super, s_root, d_inode);
	read_layers(&layers, inode);
	return append_names_below(name, (u64)layers.upper) ? inode : NULL;
}

/*
 * Appends the origin of an open file. Returns 0 if the file has none, or if its path is incomplete.
 */
__noinline u32 append_origin(u64 file_address)
{
	struct vfsmount *root = BPF_CORE_READ(current_task(), fs, root.mnt);
	struct scratch *scratch = scratch_of_cpu();
	struct file *file = (void *)file_address;
	struct inode *inode;
	u32 start;
	u64 name;

	if (!scratch)
		return 0;

	start = scratch->tail_bytes;
	inode = append_upper_link(BPF_CORE_READ(file, f_inode));
	inode = inode_on(BPF_CORE_READ(root, mnt_sb), inode, only_writes(file));
	if (!inode)
		return 0;

	name = oldest_name((u64)inode,
			   scratch->mount == root ? (u64)BPF_CORE_READ(file, f_path.dentry) : 0);
	if (!name || span_of(append_path(name, (u64)root)).length & SPAN_CUT || scratch->path_flags)
		return 0;
	return span_value(start, scratch->tail_bytes - start, false);
}

/* Returns whether the file that `fill_file` described last can have an origin. Few files can. */
static __always_inline bool may_have_origin(struct scratch *scratch, const struct file_object *file)
{
	struct vfsmount *root;

	if ((file->mode & S_IFMT) != S_IFREG)
		return false;
	root = root_mount();
	if (scratch->mount == root)
		return file->links > 1;
	return file->filesystem_magic == OVERLAYFS_MAGIC ||
	       scratch->super == BPF_CORE_READ(root, mnt_sb);
}
