/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Resolves the real path (`open_record.real_path`) of a file that was opened through a hard link,
 * bind mount or overlay. The real path is the file's original location in the process's root
 * filesystem. It comes from the dentry cache, so there's no need to index each container's files.
 */
#pragma once

#include "file_object.h"

/* Maximum number of dentry aliases to visit per inode. */
#define ALIASES_MAX 64
/* Stands in for a dentry that is beyond a limit. */
#define ALIAS_UNKNOWN 1
#define FILESYSTEM_MAX_STACK_DEPTH 2

static __always_inline struct vfsmount *root_mount(void)
{
	if (HAS_TASK_BTF)
		return bpf_get_current_task_btf()->fs->root.mnt;
	return BPF_CORE_READ(current_task(), fs, root.mnt);
}

/* A deleted link no longer counts toward `links`, but can still be opened through /proc. */
static __always_inline bool has_other_links(struct dentry *dentry, u32 links)
{
	return links > 1 || (links && d_unlinked(dentry));
}

/*
 * Returns an inode's oldest cached dentry, ignoring `exclude` and unlinked dentries. This is
 * usually the original name, because a hard link is newer than its target.
 */
__noinline u64 oldest_alias(u64 inode_ptr, u64 exclude)
{
	struct hlist_node *alias = BPF_CORE_READ((struct inode *)inode_ptr, i_dentry.first);
	u64 oldest = 0;

	for (int i = 0; i < ALIASES_MAX && alias; i++) {
		struct dentry *dentry = alias_to_dentry(alias);

		if ((u64)dentry != exclude && !d_unlinked(dentry))
			oldest = (u64)dentry;
		alias = BPF_CORE_READ(alias, next);
	}
	return alias ? ALIAS_UNKNOWN : oldest;
}

/* Descends through overlays to the `target` filesystem. Returns NULL if the file isn't on it. */
static __always_inline struct inode *inode_on_fs(struct super_block *target, struct inode *inode,
						 bool is_write)
{
	struct ovl_layers layers = {};

	for (int depth = 0; depth <= FILESYSTEM_MAX_STACK_DEPTH; depth++) {
		struct super_block *sb = BPF_CORE_READ(inode, i_sb);

		if (sb == target)
			return inode;
		if (BPF_CORE_READ(sb, s_magic) != OVERLAYFS_SUPER_MAGIC)
			break;
		ovl_read_layers(&layers, inode);
		inode = ovl_real_inode(&layers, is_write);
	}
	return NULL;
}

/* Appends a dentry's path relative to `directory`. Returns false if the path is incomplete. */
__noinline int append_relative_path(u64 dentry_ptr, u64 directory)
{
	struct scratch *scratch = get_scratch();
	struct dentry *dentry = (void *)dentry_ptr;
	u32 start;

	if (!scratch)
		return false;
	start = scratch->tail_bytes;
	for (int step = 0; step < PATH_DEPTH_MAX; step++) {
		if ((u64)dentry == directory)
			return true;
		if (!append_name(scratch, start, BPF_CORE_READ(dentry, d_name.name)))
			break;
		dentry = BPF_CORE_READ(dentry, d_parent);
	}
	return false;
}

/*
 * Handles hard links on overlayfs, where each link can have its own inode and only the upper
 * layer's file is shared. Appends the file's oldest path in the upper layer and returns the
 * overlay's root inode. For any other file, appends nothing and returns `inode` unchanged. Returns
 * NULL if the path is incomplete.
 */
static __always_inline struct inode *append_upper_link(struct file *file)
{
	struct inode *inode = BPF_CORE_READ(file, f_inode);
	struct super_block *sb = BPF_CORE_READ(inode, i_sb);
	struct ovl_layers layers = {};
	struct dentry *upper;
	u64 alias;

	if (BPF_CORE_READ(sb, s_magic) != OVERLAYFS_SUPER_MAGIC ||
	    !has_other_links(BPF_CORE_READ(file, f_path.dentry), BPF_CORE_READ(inode, i_nlink)))
		return inode;

	ovl_read_layers(&layers, inode);
	upper = layers.upper;
	alias = upper ? oldest_alias((u64)BPF_CORE_READ(upper, d_inode), 0) : 0;
	if (!alias)
		return inode;
	if (alias == ALIAS_UNKNOWN)
		return NULL;

	inode = BPF_CORE_READ(sb, s_root, d_inode);
	ovl_read_layers(&layers, inode);
	return append_relative_path(alias, (u64)layers.upper) ? inode : NULL;
}

/*
 * Returns the dentry at which a file's real path continues after `append_upper_link`, or 0. Not
 * inlined, so that its stack frame doesn't add to those of `append_path`.
 */
__noinline u64 start_real_path(u64 file_ptr, u64 root_ptr)
{
	struct scratch *scratch = get_scratch();
	struct vfsmount *root = (void *)root_ptr;
	struct file *file = (void *)file_ptr;
	struct inode *inode;

	if (!scratch)
		return 0;

	inode = append_upper_link(file);
	if (!inode)
		return ALIAS_UNKNOWN;
	inode = inode_on_fs(BPF_CORE_READ(root, mnt_sb), inode, is_write_only(file));
	if (!inode)
		return 0;
	return oldest_alias((u64)inode,
			    scratch->mount == root ? (u64)BPF_CORE_READ(file, f_path.dentry) : 0);
}

/* Appends an open file's real path. The span is empty if there isn't one or it's truncated. */
__noinline u32 append_real_path(u64 file_ptr)
{
	struct vfsmount *root = BPF_CORE_READ(current_task(), fs, root.mnt);
	struct scratch *scratch = get_scratch();
	u32 start;
	u64 alias;

	if (!scratch)
		return 0;

	start = scratch->tail_bytes;
	alias = start_real_path(file_ptr, (u64)root);
	if (!alias)
		return 0;
	if (alias == ALIAS_UNKNOWN ||
	    to_span(append_path(alias, (u64)root)).length & SPAN_TRUNCATED)
		return pack_span(0, 0, true);
	if (scratch->path_flags)
		return 0;
	return pack_span(start, scratch->tail_bytes - start, false);
}

/* Returns whether the opened file could have a different real path (rare). */
static __always_inline bool may_be_aliased(struct scratch *scratch, const struct file_object *file,
					   struct dentry *dentry)
{
	struct vfsmount *root;

	if ((file->mode & S_IFMT) != S_IFREG)
		return false;
	root = root_mount();
	if (scratch->mount == root)
		return has_other_links(dentry, file->links);
	return file->filesystem_magic == OVERLAYFS_SUPER_MAGIC ||
	       scratch->sb == BPF_CORE_READ(root, mnt_sb);
}
