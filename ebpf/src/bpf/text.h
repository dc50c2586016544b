/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Strings and paths in the tail of a record.
 *
 * The functions are global (noinline), so that the verifier checks each of them once and not at
 * every call. Addresses are passed as numbers, because every kernel version accepts them in global
 * functions.
 */
#pragma once

#include "current.h"
#include "maps.h"

/* Components of a path, including mounts. Deeper paths lose the components next to the root. */
#define PATH_STEPS_MAX 64
/* NAME_MAX and the terminating zero. */
#define NAME_BYTES_MAX 256
/* Every dentry has at least this much space for its name. */
#define SHORT_NAME_BYTES 32
#define CGROUP_STEPS_MAX 24
#define HIERARCHIES_MAX 20
#define CONTAINER_ID_LENGTH 64

/*
 * Hides a value from the optimiser after a bounds check. Otherwise clang merges two comparisons
 * into a subtraction, or saves the value on the stack before the check and loads it after;
 * verifiers before 6.8 then lose the bound. Values have 64 bits, because before 5.16 only those
 * keep their bounds on the stack.
 */
#define KEEP_BOUND(value) asm volatile("" : "+r"(value))

/* Packs a span into a number, because global functions can return only numbers. */
static __always_inline u32 span_value(u32 start, u32 length, bool cut)
{
	return start | (length << 16) | (cut ? (u32)SPAN_CUT << 16 : 0);
}

static __always_inline struct span span_of(u32 value)
{
	return (struct span){ .offset = value & 0xffff, .length = value >> 16 };
}

static __always_inline u32 span_number(struct span span)
{
	return span.offset | (u32)span.length << 16;
}

#ifdef DIRECT_READS
#define READ_HEAD(head, object) (void)(head)
#define HEAD_MEMBER(head, object, type, member) BPF_CORE_READ(object, member)
#else
#define READ_HEAD(head, object) bpf_probe_read_kernel(head, sizeof(*(head)), object)
/*
 * Returns a member from the copied head of an object, or reads it from the object if this kernel
 * has it beyond the head.
 */
#define HEAD_MEMBER(head, object, type, member)                               \
	({                                                                    \
		typeof(((type *)0)->member) value_;                           \
		u32 offset_ = bpf_core_field_offset(type, member);            \
		if (offset_ <= HEAD_BYTES - sizeof(value_))                   \
			value_ = *(typeof(value_) *)((u8 *)(head) + offset_); \
		else                                                          \
			value_ = BPF_CORE_READ(object, member);               \
		value_;                                                       \
	})
#endif

/* Appends a string. If it cannot be read, the span is empty and marked as cut. */
static __always_inline u32 append_text(u64 address, bool from_kernel)
{
	struct scratch *scratch = scratch_of_cpu();
	void *target;
	u32 start;
	long read;

	if (!scratch)
		return 0;

	start = scratch->tail_bytes;
	if (start > TAIL_START_MAX)
		return span_value(0, 0, true);

	target = &scratch->bytes[FIXED_BYTES_MAX + start];
	read = from_kernel ? bpf_probe_read_kernel_str(target, TEXT_BYTES_MAX, (void *)address)
			   : bpf_probe_read_user_str(target, TEXT_BYTES_MAX, (void *)address);
	if (read <= 0)
		return span_value(start, 0, true);

	/* The terminating zero is not part of the span. */
	scratch->tail_bytes = start + read;
	return span_value(start, read - 1, read == TEXT_BYTES_MAX);
}

__noinline u32 append_user_text(u64 address)
{
	return append_text(address, false);
}

__noinline u32 append_kernel_text(u64 address)
{
	return append_text(address, true);
}

/* Appends at most TEXT_BYTES_MAX bytes of user memory. */
__noinline u32 append_user_bytes(u64 address, u64 length)
{
	struct scratch *scratch = scratch_of_cpu();
	bool cut = length > TEXT_BYTES_MAX;
	u32 size = cut ? TEXT_BYTES_MAX : length;
	u32 start;

	if (!scratch || !size)
		return 0;

	start = scratch->tail_bytes;
	if (start > TAIL_START_MAX)
		return span_value(0, 0, true);

	if (bpf_probe_read_user(&scratch->bytes[FIXED_BYTES_MAX + start], size, (void *)address))
		return span_value(start, 0, true);
	scratch->tail_bytes = start + size;
	return span_value(start, size, cut);
}

/* Appends at most TEXT_BYTES_MAX bytes of kernel memory. */
static __always_inline u32 append_kernel_bytes(const void *address, u32 length)
{
	struct scratch *scratch = scratch_of_cpu();
	u32 start;

	if (!scratch || !length || length > TEXT_BYTES_MAX)
		return 0;
	start = scratch->tail_bytes;
	if (start > TAIL_START_MAX)
		return span_value(0, 0, true);
	if (bpf_probe_read_kernel(&scratch->bytes[FIXED_BYTES_MAX + start], length, address))
		return span_value(start, 0, true);
	scratch->tail_bytes = start + length;
	return span_value(start, length, false);
}

#define fits_name(start, used)                        \
	((used) <= TAIL_BYTES_MAX - NAME_BYTES_MAX && \
	 (used) - (start) <= TEXT_BYTES_MAX - NAME_BYTES_MAX)

/* Appends one path component with its terminating zero. Returns false if it does not fit. */
static __always_inline bool append_name(struct scratch *scratch, u32 start, const void *name)
{
	u32 used = scratch->tail_bytes;
	long read;

	if (!fits_name(start, used))
		return false;
	read = bpf_probe_read_kernel_str(&scratch->bytes[FIXED_BYTES_MAX + used], NAME_BYTES_MAX,
					 name);
	if (read <= 0)
		return false;
	scratch->tail_bytes = used + read;
	return true;
}

/*
 * Like `append_name` but without a helper call, for a short name that is stored within its dentry.
 * Returns false for all other names, and always without DIRECT_READS.
 */
static __always_inline bool append_short_name(struct scratch *scratch, u32 start,
					      struct dentry *dentry, const void *name)
{
#ifdef DIRECT_READS
	u64 length = BPF_CORE_READ(dentry, d_name.len), used = scratch->tail_bytes;
	u8 *target;

	if (length >= SHORT_NAME_BYTES || !fits_name(start, used))
		return false;

	KEEP_BOUND(length);
	KEEP_BOUND(used);
	target = &scratch->bytes[FIXED_BYTES_MAX + used];
	for (u32 at = 0; at < SHORT_NAME_BYTES; at += sizeof(u64))
		read_kernel(target + at, sizeof(u64), name + at);
	target[length] = 0;
	scratch->tail_bytes = used + length + 1;
	return true;
#else
	return false;
#endif
}

/*
 * Handles the last dentry of a path. A real root is named "/" and adds nothing. Pipes, sockets,
 * memfds and anonymous inodes are their own parent and have another name, which is appended.
 */
static __always_inline bool append_rootless_name(struct scratch *scratch, u32 start,
						 const unsigned char *name)
{
	char first = 0;

	read_kernel(&first, 1, name);
	if (first == '/')
		return true;
	scratch->path_flags |= FILE_ROOTLESS;
	return append_name(scratch, start, name);
}

/* As d_unlinked(): not in the dentry hash table and not a root. */
static __always_inline bool is_unlinked(struct dentry *dentry)
{
	return !BPF_CORE_READ(dentry, d_hash.pprev) && BPF_CORE_READ(dentry, d_parent) != dentry;
}

/*
 * Appends the path of a dentry as names from the leaf to the root, across mount points up to the
 * root of the mount namespace. The names come from the dentry tree, so links, "..", /proc/self/root
 * and bind mounts are resolved.
 */
__noinline u32 append_path(u64 dentry_address, u64 vfsmount_address)
{
	struct scratch *scratch = scratch_of_cpu();
	struct dentry *dentry = (void *)dentry_address;
	struct mount *mount = (void *)(vfsmount_address - bpf_core_field_offset(struct mount, mnt));
	struct dentry *mount_root;
	struct head *head;
	bool cut = true;
	u32 start;

	if (!scratch)
		return 0;

	head = &scratch->head;
	start = scratch->tail_bytes;
	scratch->path_flags = 0;
	if (start > TAIL_START_MAX)
		return span_value(0, 0, true);

	if (is_unlinked(dentry))
		scratch->path_flags |= FILE_DELETED;
	mount_root = BPF_CORE_READ(mount, mnt.mnt_root);
	for (int step = 0; step < PATH_STEPS_MAX; step++) {
		const unsigned char *name;
		struct dentry *parent;

		/* At the root of a mount, continue at its mount point. */
		if (dentry == mount_root) {
			struct mount *above = BPF_CORE_READ(mount, mnt_parent);

			if (above && above != mount) {
				dentry = BPF_CORE_READ(mount, mnt_mountpoint);
				mount = above;
				mount_root = BPF_CORE_READ(mount, mnt.mnt_root);
				continue;
			}
		}

		READ_HEAD(head, dentry);
		parent = HEAD_MEMBER(head, dentry, struct dentry, d_parent);
		name = HEAD_MEMBER(head, dentry, struct dentry, d_name.name);
		if (!parent || parent == dentry || dentry == mount_root) {
			if (dentry != mount_root)
				scratch->path_flags |= FILE_OUTSIDE;
			cut = !append_rootless_name(scratch, start, name);
			break;
		}

		if (!append_short_name(scratch, start, dentry, name) &&
		    !append_name(scratch, start, name))
			break;
		dentry = parent;
	}
	return span_value(start, (scratch->tail_bytes - start) & 0x7fff, cut);
}

/*
 * This function must not be inlined into a loop. The compiler would load the offsets of both fields
 * before the loop, and the kernel rejects a program that loads the offset of a missing field.
 */
__noinline u64 kernfs_parent(u64 node_address)
{
	struct kernfs_node *node = (void *)node_address;
	struct kernfs_node___rcu *rcu = (void *)node_address;

	if (bpf_core_field_exists(node->parent))
		return (u64)BPF_CORE_READ(node, parent);
	return (u64)BPF_CORE_READ(rcu, __parent);
}

/* Returns the task's cgroup in the freezer controller, or NULL if the kernel has none. */
static __always_inline struct cgroup *freezer_cgroup(struct css_set *set)
{
	u64 subsystems = (u64)set + bpf_core_field_offset(struct css_set, subsys);
	struct cgroup_subsys_state *state = NULL;

	if (!bpf_core_enum_value_exists(enum cgroup_subsys_id, freezer_cgrp_id))
		return NULL;

	u64 index = bpf_core_enum_value(enum cgroup_subsys_id, freezer_cgrp_id);

	read_kernel(&state, sizeof(state), (void *)(subsystems + index * sizeof(void *)));
	return BPF_CORE_READ(state, cgroup);
}

/* Returns whether the cgroup directory `inner` is the directory `outer`, or is below it. */
__noinline int is_within_cgroup(u64 inner, u64 outer)
{
	for (int step = 0; step < CGROUP_STEPS_MAX && inner; step++) {
		if (inner == outer)
			return 1;
		inner = kernfs_parent(inner);
	}
	return 0;
}

/*
 * A task has one cgroup in each hierarchy. They form a list whose head is in the task's `css_set`.
 * These two functions return the address of that head, and the cgroup of an entry.
 */
static __always_inline u64 cgroup_list_of(struct css_set *set)
{
	return (u64)set + bpf_core_field_offset(struct css_set, cgrp_links);
}

static __always_inline struct cgroup *cgroup_of_entry(struct list_head *entry)
{
	u64 link = (u64)entry - bpf_core_field_offset(struct cgrp_cset_link, cgrp_link);

	return BPF_CORE_READ((struct cgrp_cset_link *)link, cgrp);
}

/* Returns the directory that a nested node's init has in the hierarchy of this cgroup. */
__noinline u64 directory_of_init(u64 cgroup_address)
{
	struct cgroup_root *hierarchy = BPF_CORE_READ((struct cgroup *)cgroup_address, root);
	struct task_struct *init = init_of_node(current_task());
	u64 head = cgroup_list_of(BPF_CORE_READ(init, cgroups));
	struct list_head *entry = (void *)head;

	for (u32 i = 0; i < HIERARCHIES_MAX; i++) {
		entry = BPF_CORE_READ(entry, next);
		if (!entry || (u64)entry == head)
			break;

		struct cgroup *cgroup = cgroup_of_entry(entry);

		if (BPF_CORE_READ(cgroup, root) == hierarchy)
			return (u64)BPF_CORE_READ(cgroup, kn);
	}
	return 0;
}

/*
 * Returns a number that is higher the more likely a cgroup is that of a container, and 0 for the
 * root of a hierarchy or of a nested node. `Rank` in node-agent/enrich/src/linux_host/cgroups.rs
 * explains the criteria, and must have the same order.
 */
__noinline u32 cgroup_rank(u64 cgroup_address, u64 freezer_address)
{
	struct cgroup *cgroup = (void *)cgroup_address;
	u32 depth = BPF_CORE_READ(cgroup, level);
	char name[CONTAINER_ID_LENGTH + 1];

	if (!depth)
		return 0;
	if (NODE_IS_NESTED &&
	    is_within_cgroup(directory_of_init(cgroup_address), (u64)BPF_CORE_READ(cgroup, kn)))
		return 0;

	long name_bytes = bpf_probe_read_kernel_str(name, sizeof(name),
						    BPF_CORE_READ(cgroup, kn, name));
	u32 hierarchy = BPF_CORE_READ(cgroup, root, hierarchy_id);
	u32 has_room_for_id = name_bytes == sizeof(name);
	u32 is_freezer = cgroup_address == freezer_address;
	u32 is_unified = hierarchy == 0;

	return has_room_for_id << 30 | is_freezer << 29 | is_unified << 28 | (depth & 0xfff) << 16 |
	       (~hierarchy & 0xffff);
}

/*
 * Returns the task's cgroup with the highest rank, or its cgroup in the unified hierarchy if all
 * have the rank 0.
 */
__noinline u64 selected_cgroup(u64 task_address)
{
	struct task_struct *task = (void *)task_address;
	struct css_set *set = BPF_CORE_READ(task, cgroups);
	struct cgroup *freezer = freezer_cgroup(set);
	struct cgroup *best = BPF_CORE_READ(set, dfl_cgrp);
	u64 head = cgroup_list_of(set);
	struct list_head *entry = (void *)head;
	u32 best_rank = 0;

	for (u32 i = 0; i < HIERARCHIES_MAX; i++) {
		entry = BPF_CORE_READ(entry, next);
		if (!entry || (u64)entry == head)
			break;

		struct cgroup *cgroup = cgroup_of_entry(entry);
		u32 rank = cgroup_rank((u64)cgroup, (u64)freezer);

		if (rank > best_rank) {
			best_rank = rank;
			best = cgroup;
		}
	}
	return (u64)best;
}

/*
 * Appends the path of a cgroup as names from the leaf to the root. The cgroups of a nested
 * node lie within the cgroup of the container that the node is. Their paths leave out the
 * directories that also contain the node's init, so that the node does not count as a container.
 */
__noinline u32 append_cgroup(u64 cgroup_address)
{
	struct scratch *scratch = scratch_of_cpu();
	struct kernfs_node *node = BPF_CORE_READ((struct cgroup *)cgroup_address, kn);
	u64 of_init = NODE_IS_NESTED ? directory_of_init(cgroup_address) : 0;
	bool cut = true;
	u32 start;

	if (!scratch)
		return 0;
	start = scratch->tail_bytes;
	if (start > TAIL_START_MAX)
		return span_value(0, 0, true);

	for (int step = 0; step < CGROUP_STEPS_MAX; step++) {
		struct kernfs_node *parent = (void *)kernfs_parent((u64)node);

		if (!parent || (NODE_IS_NESTED && is_within_cgroup(of_init, (u64)node))) {
			cut = false;
			break;
		}
		if (!append_name(scratch, start, BPF_CORE_READ(node, name)))
			break;
		node = parent;
	}
	return span_value(start, (scratch->tail_bytes - start) & 0x7fff, cut);
}
