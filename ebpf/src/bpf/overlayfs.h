/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* The file in a layer that an overlay file refers to. */
#pragma once

#include "records.h"

#define OVERLAYFS_MAGIC 0x794c7630
/* OVL_MAX_STACK */
#define LAYERS_MAX 500

/*
 * The members of `struct ovl_inode` from `__upperdentry` on. Most distributions build overlayfs as
 * a module, whose types the loader does not know, so the layouts are told apart by their values.
 */
struct layers {
	struct dentry *upper;
	/*
	 * The lower layer. Up to Linux 5.18 this is an inode, up to 6.4 a layer and a dentry, and
	 * since then a `struct lower_stack`.
	 */
	void *lower[2];
};

/* The layout of the kernel's `struct ovl_entry`. */
struct lower_stack {
	u64 count;
	struct {
		void *layer;
		struct dentry *dentry;
	} paths[];
};

static __always_inline void read_layers(struct layers *out, struct inode *inode)
{
	u64 upper_at = (u64)inode;

	if (bpf_core_type_exists(struct ovl_inode))
		upper_at += bpf_core_field_offset(struct ovl_inode, __upperdentry) -
			    bpf_core_field_offset(struct ovl_inode, vfs_inode);
	else /* Since 4.13 the member follows the inode. */
		upper_at += bpf_core_type_size(struct inode);

	for (u32 at = 0; at < sizeof(*out); at += sizeof(void *))
		read_kernel((void *)out + at, sizeof(void *), (void *)upper_at + at);
}

/* Returns the inode with the data in the lower layers, or null if there is none. */
static __always_inline struct inode *lower_inode(const struct layers *layers)
{
	struct lower_stack *stack = layers->lower[0];
	struct dentry *dentry = layers->lower[1];
	u64 first = 0;

	read_kernel(&first, sizeof(first), stack);
	if (!first)
		return NULL;

	/*
	 * The first word reveals the layout: a stack starts with a small count, a layer with a
	 * kernel address, and an inode with its mode.
	 */
	if (first <= LAYERS_MAX)
		read_kernel(&dentry, sizeof(dentry), &stack->paths[first - 1].dentry);
	else if (first >> 56 != 0xff)
		return layers->lower[0];
	return BPF_CORE_READ(dentry, d_inode);
}

/*
 * Returns the inode that an overlay file stands for: the lower one for a reader, and the upper one
 * for a writer. After chmod, rename or link have copied a file to the upper layer, a reader still
 * gets the content of the lower file, but a writer does not change the lower file.
 */
static __always_inline struct inode *layer_inode(const struct layers *layers, bool writes)
{
	struct inode *lower = writes ? NULL : lower_inode(layers);
	struct dentry *upper = layers->upper;

	return lower ? lower : BPF_CORE_READ(upper, d_inode);
}

/* Returns FILE_UPPER_LAYER or FILE_LOWER_LAYER. */
static __always_inline u32 layer_flag(const struct layers *layers)
{
	return layers->upper ? FILE_UPPER_LAYER : FILE_LOWER_LAYER;
}
