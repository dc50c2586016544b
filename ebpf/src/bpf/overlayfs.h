/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Resolves an overlayfs file to the underlying file in one of its layers. */
#pragma once

#include "records.h"

#define OVERLAYFS_SUPER_MAGIC 0x794c7630
#define OVL_MAX_STACK 500

/*
 * The fields of `struct ovl_inode`, starting at `__upperdentry`. Most distributions build overlayfs
 * as a module, and the loader can't see module types, so the layout is inferred from the values.
 */
struct ovl_layers {
	struct dentry *upper;
	/*
	 * The lower layer: an inode up to Linux 5.18, a layer and a dentry up to 6.4, and a
	 * `struct lower_stack` in later versions.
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

static __always_inline void ovl_read_layers(struct ovl_layers *out, struct inode *inode)
{
	u64 upper_ptr = (u64)inode;

	if (bpf_core_type_exists(struct ovl_inode))
		upper_ptr += bpf_core_field_offset(struct ovl_inode, __upperdentry) -
			     bpf_core_field_offset(struct ovl_inode, vfs_inode);
	else /* Since 4.13, the field immediately follows the inode. */
		upper_ptr += bpf_core_type_size(struct inode);

	for (u32 off = 0; off < sizeof(*out); off += sizeof(void *))
		read_kernel((void *)out + off, sizeof(void *), (void *)upper_ptr + off);
}

/* Returns the lower-layer inode that holds the file's data, or NULL if there isn't one. */
static __always_inline struct inode *ovl_lower_inode(const struct ovl_layers *layers)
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
	if (first <= OVL_MAX_STACK)
		read_kernel(&dentry, sizeof(dentry), &stack->paths[first - 1].dentry);
	else if (first >> 56 != 0xff)
		return layers->lower[0];
	return BPF_CORE_READ(dentry, d_inode);
}

/*
 * Returns an overlayfs file's underlying inode: the lower inode for reads, if there is one, and the
 * upper inode otherwise. After a copy-up caused by chmod, rename or link, readers still see the
 * lower file's contents, but writers never modify the lower file.
 */
static __always_inline struct inode *ovl_real_inode(const struct ovl_layers *layers, bool is_write)
{
	struct inode *lower = is_write ? NULL : ovl_lower_inode(layers);
	struct dentry *upper = layers->upper;

	return lower ? lower : BPF_CORE_READ(upper, d_inode);
}

static __always_inline u32 ovl_layer_flag(const struct ovl_layers *layers)
{
	return layers->upper ? FILE_UPPER_LAYER : FILE_LOWER_LAYER;
}
