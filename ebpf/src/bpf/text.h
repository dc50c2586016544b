/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Appends strings, file paths and cgroup paths to a record's tail, and selects which of a task's
 * cgroups to record. Most `append_*` functions return a packed span (see `pack_span`).
 *
 * Many of the functions are global (noinline) so that the verifier checks each one once instead of
 * at every call site. Pointers are passed as integers because every kernel version accepts scalar
 * arguments to global functions.
 */
#pragma once

#include "current.h"
#include "maps.h"

/* Maximum depth of a path in an overlay's upper layer. */
#define PATH_DEPTH_MAX 64
/* Maximum path depth for the fast loop, counting mount crossings. */
#define FAST_STEPS_MAX 24
/* The slow walk takes up to 4,096 steps, twice the depth of any path that fits in PATH_MAX. */
#define WALK_BATCHES_MAX 256
#define WALK_BATCH_STEPS 16
/* NAME_MAX plus the NUL terminator. */
#define NAME_BYTES_MAX 256
/* The minimum size of a dentry's inline name buffer. */
#define INLINE_NAME_BYTES 32
#define CGROUP_DEPTH_MAX 24
/* How many cgroup names always fit in a string, and how many more levels can be skipped. */
#define CGROUP_NAMES_MAX 15
#define CGROUP_SKIPPED_MAX 256
#define HIERARCHIES_MAX 20
#define CONTAINER_ID_LENGTH 64

/* Packs a span into an integer, because global functions can only return scalars. */
static __always_inline u32 pack_span(u32 start, u32 length, bool truncated)
{
	return start | (length << 16) | (truncated ? (u32)SPAN_TRUNCATED << 16 : 0);
}

static __always_inline struct span to_span(u32 value)
{
	return (struct span){ .offset = value & 0xffff, .length = value >> 16 };
}

static __always_inline u32 span_to_u32(struct span span)
{
	return span.offset | (u32)span.length << 16;
}

/*
 * Returns a pointer through which the first HEAD_BYTES of a kernel object can be read with plain
 * loads. It's valid until the next call.
 */
static __always_inline void *read_head(struct scratch *scratch, const void *object)
{
#ifdef DIRECT_READS
	/* Any type that starts with enough 64-bit integers would do. See LOAD. */
	return rdonly_cast((u64)object, bpf_core_type_id_kernel(struct pt_regs));
#else
	bpf_probe_read_kernel(&scratch->head, sizeof(scratch->head), object);
	return &scratch->head;
#endif
}

/*
 * Reads a field from an object's head. Falls back to the object itself if the field lies beyond the
 * head on this kernel.
 */
#define HEAD_MEMBER(head, object, member)                                                 \
	(bpf_core_field_offset((object)->member) <= HEAD_BYTES - sizeof((object)->member) \
		 ? ((volatile typeof(*(object)) *)(head))->member                         \
		 : BPF_CORE_READ(object, member))

/* Appends a string. If it's unreadable, returns an empty span with SPAN_TRUNCATED set. */
static __always_inline u32 append_str(struct scratch *scratch, u64 address, bool from_kernel)
{
	void *target;
	u32 start;
	long copied;

	if (!scratch)
		return 0;

	start = scratch->tail_bytes;
	if (start > TAIL_START_MAX)
		return pack_span(0, 0, true);

	target = &scratch->bytes[FIXED_BYTES_MAX + start];
	copied = from_kernel ? bpf_probe_read_kernel_str(target, STRING_BYTES_MAX, (void *)address)
			     : bpf_probe_read_user_str(target, STRING_BYTES_MAX, (void *)address);
	/* For an empty string, older kernels return 0 instead of counting the terminator. */
	if (copied <= 0)
		return pack_span(start, 0, copied < 0);

	/* The span excludes the NUL terminator. */
	scratch->tail_bytes = start + copied;
	return pack_span(start, copied - 1, copied == STRING_BYTES_MAX);
}

__noinline u32 append_user_str(u64 address)
{
	return append_str(get_scratch(), address, false);
}

__noinline u32 append_kernel_str(u64 address)
{
	return append_str(get_scratch(), address, true);
}

/* Appends at most STRING_BYTES_MAX bytes of user memory. */
__noinline u32 append_user_bytes(u64 address, u64 length)
{
	struct scratch *scratch = get_scratch();
	bool truncated = length > STRING_BYTES_MAX;
	u32 size = truncated ? STRING_BYTES_MAX : length;
	u32 start;

	if (!scratch || !size)
		return 0;

	start = scratch->tail_bytes;
	if (start > TAIL_START_MAX)
		return pack_span(0, 0, true);

	if (bpf_probe_read_user(&scratch->bytes[FIXED_BYTES_MAX + start], size, (void *)address))
		return pack_span(start, 0, true);
	scratch->tail_bytes = start + size;
	return pack_span(start, size, truncated);
}

/* Appends kernel memory. Appends nothing if `length` exceeds STRING_BYTES_MAX. */
static __always_inline u32 append_kernel_bytes(const void *address, u32 length)
{
	struct scratch *scratch = get_scratch();
	u32 start;

	if (!scratch || !length || length > STRING_BYTES_MAX)
		return 0;
	start = scratch->tail_bytes;
	/* Fixed-size structs still fit after strings have used up their part of the tail. */
	if (start > (__builtin_constant_p(length) ? TAIL_BYTES_MAX - length : TAIL_START_MAX))
		return pack_span(0, 0, true);
	if (bpf_probe_read_kernel(&scratch->bytes[FIXED_BYTES_MAX + start], length, address))
		return pack_span(start, 0, true);
	scratch->tail_bytes = start + length;
	return pack_span(start, length, false);
}

#define name_fits(start, used)                        \
	((used) <= TAIL_BYTES_MAX - NAME_BYTES_MAX && \
	 (used) - (start) <= STRING_BYTES_MAX - NAME_BYTES_MAX)

/* Appends a NUL-terminated path component. Returns false if it's unreadable or may not fit. */
static __always_inline bool append_name(struct scratch *scratch, u32 start, const void *name)
{
	u32 used = scratch->tail_bytes;
	long copied;

	if (!name_fits(start, used))
		return false;
	copied = bpf_probe_read_kernel_str(&scratch->bytes[FIXED_BYTES_MAX + used], NAME_BYTES_MAX,
					   name);
	if (copied <= 0)
		return false;
	scratch->tail_bytes = used + copied;
	return true;
}

/*
 * Fast path for `append_name` that copies a short, inline dentry name without a helper call.
 * Returns false if the name has INLINE_NAME_BYTES or more bytes, if it may not fit in the tail, or
 * if DIRECT_READS isn't defined.
 */
static __always_inline bool append_inline_name(struct scratch *scratch, u32 start, const void *name,
					       u64 length)
{
#ifdef DIRECT_READS
	volatile u64 *words = read_head(scratch, name);
	u64 used = scratch->tail_bytes, last_word;
	u8 *target;

	if (length >= INLINE_NAME_BYTES || !name_fits(start, used))
		return false;

	BARRIER_VAR(length);
	BARRIER_VAR(used);
	scratch->tail_bytes = used + length + 1;
	target = &scratch->bytes[FIXED_BYTES_MAX + used];

	/* Branching on `length` itself would keep the verifier from merging the branches. */
	last_word = length / sizeof(u64);
	BARRIER_VAR(last_word);
#pragma unroll
	for (u32 i = 0; i < INLINE_NAME_BYTES / sizeof(u64); i++) {
		((u64 *)target)[i] = words[i];
		if (i == last_word)
			break;
	}
	target[length] = 0;
	return true;
#else
	return false;
#endif
}

static __always_inline bool is_root_name(const unsigned char *name)
{
	char first = 0;

	read_kernel(&first, 1, name);
	return first == '/';
}

/*
 * Handles a path's topmost dentry. A real root is its own parent, is named "/" and is skipped.
 * Pipes, sockets, memfds and anonymous inodes are also their own parents, but they have a
 * meaningful name to append.
 */
static __always_inline bool append_rootless_name(struct scratch *scratch, u32 start,
						 const unsigned char *name)
{
	if (is_root_name(name))
		return true;
	scratch->path_flags |= FILE_ROOTLESS;
	return append_name(scratch, start, name);
}

/* Mirrors the kernel helper: the dentry is unhashed and isn't a root. */
static __always_inline bool d_unlinked(struct dentry *dentry)
{
	return !BPF_CORE_READ(dentry, d_hash.pprev) && BPF_CORE_READ(dentry, d_parent) != dentry;
}

/* Appends an empty component, which marks where a truncated path's components are missing. */
static __always_inline void append_gap(struct scratch *scratch)
{
	u64 used = scratch->tail_bytes;

	BARRIER_VAR(used);
	if (used >= TAIL_BYTES_MAX)
		return;
	scratch->bytes[FIXED_BYTES_MAX + used] = 0;
	scratch->tail_bytes = used + 1;
}

/* Unlike `append_name`, fills the string to its last byte. */
static __always_inline void append_walked_name(struct scratch *scratch, const void *name)
{
	struct path_walk *walk = &scratch->walk;

	if (!append_name(scratch, scratch->tail_bytes, name) ||
	    scratch->tail_bytes - walk->start > STRING_BYTES_MAX)
		walk->truncated = true;
	else if (walk->name_count <= LEAF_NAMES)
		walk->leaf_end = scratch->tail_bytes;
}

/* Advances `scratch->walk` by one batch of steps. Returns whether it reached the root. */
__noinline int walk_toward_root(void)
{
	struct scratch *scratch = get_scratch();
	struct path_walk *walk;

	if (!scratch)
		return false;

	walk = &scratch->walk;
	for (int step = 0; step < WALK_BATCH_STEPS; step++) {
		struct dentry *dentry = walk->dentry;
		struct mount *mount = walk->mount;
		const unsigned char *name;

		if (dentry == BPF_CORE_READ(mount, mnt.mnt_root)) {
			walk->mount = BPF_CORE_READ(mount, mnt_parent);
			if (!walk->mount || walk->mount == mount)
				return true;
			walk->dentry = BPF_CORE_READ(mount, mnt_mountpoint);
			continue;
		}

		walk->dentry = BPF_CORE_READ(dentry, d_parent);
		if (!walk->dentry || walk->dentry == dentry) {
			scratch->path_flags |= FILE_OUTSIDE;
			return true;
		}

		name = BPF_CORE_READ(dentry, d_name.name);
		walk->names[walk->name_count++ % ROOT_NAMES] = name;
		if (!walk->truncated)
			append_walked_name(scratch, name);
	}
	return false;
}

/* This and `finish_walk` aren't inlined, because the call chain has no stack to spare. */
__noinline int skip_to_mount_root(void)
{
	struct scratch *scratch = get_scratch();
	struct mount *mount;

	if (!scratch)
		return 0;

	mount = scratch->walk.mount;
	scratch->walk.dentry = BPF_CORE_READ(mount, mnt.mnt_root);
	scratch->walk.name_count = 0;
	scratch->walk.truncated = true;
	return 0;
}

/* Returns the walked path's span, after replacing the middle of a truncated path with a gap. */
__noinline u32 finish_walk(void)
{
	struct scratch *scratch = get_scratch();
	struct path_walk *walk;

	if (!scratch)
		return 0;

	walk = &scratch->walk;
	if (walk->truncated) {
		scratch->tail_bytes = walk->leaf_end;
		append_gap(scratch);
		for (u32 age = ROOT_NAMES; age > 0; age--)
			if (age <= walk->name_count)
				append_name(scratch, walk->start,
					    walk->names[(walk->name_count - age) % ROOT_NAMES]);
	}
	return pack_span(walk->start, (scratch->tail_bytes - walk->start) & 0x7fff,
			 walk->truncated);
}

/*
 * The slow path for `append_path`, which starts over at tail offset `start`. A path that doesn't
 * fit keeps both ends, with a gap between them. If the root is too far away, the path of the mount
 * point serves as the root end, because a mount's root can be reached in one step.
 */
__noinline u32 append_deep_path(u64 dentry_ptr, u64 vfsmount_ptr, u32 start)
{
	struct scratch *scratch = get_scratch();
	struct path_walk *walk;
	int at_root = false;

	if (!scratch)
		return 0;

	walk = &scratch->walk;
	walk->dentry = (void *)dentry_ptr;
	walk->mount = (void *)(vfsmount_ptr - bpf_core_field_offset(struct mount, mnt));
	walk->name_count = 0;
	walk->truncated = false;
	walk->start = walk->leaf_end = scratch->tail_bytes = start;
	for (int batch = 0; batch < WALK_BATCHES_MAX && !at_root; batch++)
		at_root = walk_toward_root();

	if (!at_root) {
		skip_to_mount_root();
		if (!walk_toward_root())
			walk->name_count = 0;
	}
	return finish_walk();
}

/*
 * Appends a dentry's path components, leaf first, crossing mount points up to the mount namespace's
 * root. Walking the dentry tree resolves symlinks, "..", /proc/self/root and bind mounts.
 */
__noinline u32 append_path(u64 dentry_ptr, u64 vfsmount_ptr)
{
	struct scratch *scratch = get_scratch();
	struct dentry *dentry = (void *)dentry_ptr;
	struct mount *mount = (void *)(vfsmount_ptr - bpf_core_field_offset(struct mount, mnt));
	struct dentry *mount_root;
	bool truncated = true;
	u32 start;

	if (!scratch)
		return 0;

	start = scratch->tail_bytes;
	scratch->path_flags = 0;
	if (start > TAIL_START_MAX)
		return pack_span(0, 0, true);

	if (d_unlinked(dentry))
		scratch->path_flags |= FILE_DELETED;
	mount_root = BPF_CORE_READ(mount, mnt.mnt_root);
	for (int step = 0; step < FAST_STEPS_MAX; step++) {
		const unsigned char *name;
		struct dentry *parent;
		void *head;

		/* At the root of a mount, continue at its mount point. */
		if (dentry == mount_root) {
			struct mount *parent_mount = BPF_CORE_READ(mount, mnt_parent);

			if (parent_mount && parent_mount != mount) {
				dentry = BPF_CORE_READ(mount, mnt_mountpoint);
				mount = parent_mount;
				mount_root = BPF_CORE_READ(mount, mnt.mnt_root);
				continue;
			}
			name = BPF_CORE_READ(dentry, d_name.name);
			truncated = !append_rootless_name(scratch, start, name);
			break;
		}

		head = read_head(scratch, dentry);
		parent = HEAD_MEMBER(head, dentry, d_parent);
		name = HEAD_MEMBER(head, dentry, d_name.name);
		if (!parent || parent == dentry) {
			scratch->path_flags |= FILE_OUTSIDE;
			truncated = !append_rootless_name(scratch, start, name);
			break;
		}

		if (!append_inline_name(scratch, start, name,
					HEAD_MEMBER(head, dentry, d_name.len)) &&
		    !append_name(scratch, start, name))
			break;
		dentry = parent;
	}
	if (truncated)
		return append_deep_path(dentry_ptr, vfsmount_ptr, start);
	return pack_span(start, (scratch->tail_bytes - start) & 0x7fff, false);
}

/*
 * Returns a kernfs node's parent. Must not be inlined into a loop: the compiler would hoist both
 * field offsets out of the loop, and the kernel rejects programs that load the offset of a
 * nonexistent field.
 */
__noinline u64 kernfs_parent(u64 node_ptr)
{
	struct kernfs_node *node = (void *)node_ptr;
	struct kernfs_node___rcu *rcu = (void *)node_ptr;

	if (bpf_core_field_exists(node->parent))
		return (u64)BPF_CORE_READ(node, parent);
	return (u64)BPF_CORE_READ(rcu, __parent);
}

/* Returns the task's freezer cgroup, or NULL if the kernel has no freezer controller. */
static __always_inline struct cgroup *freezer_cgroup(struct css_set *cset)
{
	u64 subsystems = (u64)cset + bpf_core_field_offset(struct css_set, subsys);
	struct cgroup_subsys_state *css = NULL;

	if (!bpf_core_enum_value_exists(enum cgroup_subsys_id, freezer_cgrp_id))
		return NULL;

	u64 index = bpf_core_enum_value(enum cgroup_subsys_id, freezer_cgrp_id);

	read_kernel(&css, sizeof(css), (void *)(subsystems + index * sizeof(void *)));
	return BPF_CORE_READ(css, cgroup);
}

/* Returns whether `node` is `ancestor` or one of its descendants. Both are kernfs nodes. */
__noinline int cgroup_is_descendant(u64 node, u64 ancestor)
{
	for (int step = 0; step < CGROUP_DEPTH_MAX && node; step++) {
		if (node == ancestor)
			return 1;
		node = kernfs_parent(node);
	}
	return 0;
}

/* Returns the head of a `css_set`'s cgroup list, which has one entry per hierarchy. */
static __always_inline u64 cgroup_list_head(struct css_set *cset)
{
	return (u64)cset + bpf_core_field_offset(struct css_set, cgrp_links);
}

static __always_inline struct cgroup *entry_to_cgroup(struct list_head *entry)
{
	u64 link = (u64)entry - bpf_core_field_offset(struct cgrp_cset_link, cgrp_link);

	return BPF_CORE_READ((struct cgrp_cset_link *)link, cgrp);
}

/* Returns the cgroup directory of a nested node's init, in the given cgroup's hierarchy. */
__noinline u64 init_cgroup_dir(u64 cgroup_ptr)
{
	struct cgroup_root *hierarchy = BPF_CORE_READ((struct cgroup *)cgroup_ptr, root);
	struct task_struct *init = node_init_task(current_task());
	u64 head = cgroup_list_head(BPF_CORE_READ(init, cgroups));
	struct list_head *entry = (void *)head;

	for (u32 i = 0; i < HIERARCHIES_MAX; i++) {
		entry = BPF_CORE_READ(entry, next);
		if (!entry || (u64)entry == head)
			break;

		struct cgroup *cgroup = entry_to_cgroup(entry);

		if (BPF_CORE_READ(cgroup, root) == hierarchy)
			return (u64)BPF_CORE_READ(cgroup, kn);
	}
	return 0;
}

/*
 * Ranks a cgroup by how likely it is to belong to a container. The root of a hierarchy or nested
 * node ranks 0. The ordering must match `Rank` in node-agent/enrich/src/linux_host/cgroups.rs,
 * which explains the criteria.
 */
__noinline u32 cgroup_rank(u64 cgroup_ptr, u64 freezer_ptr)
{
	struct cgroup *cgroup = (void *)cgroup_ptr;
	u32 depth = BPF_CORE_READ(cgroup, level);
	char name[CONTAINER_ID_LENGTH + 1];

	if (!depth)
		return 0;
	if (NODE_IS_NESTED &&
	    cgroup_is_descendant(init_cgroup_dir(cgroup_ptr), (u64)BPF_CORE_READ(cgroup, kn)))
		return 0;

	long name_bytes = bpf_probe_read_kernel_str(name, sizeof(name),
						    BPF_CORE_READ(cgroup, kn, name));
	u32 hierarchy = BPF_CORE_READ(cgroup, root, hierarchy_id);
	u32 has_room_for_id = name_bytes == sizeof(name);
	u32 is_freezer = cgroup_ptr == freezer_ptr;
	u32 is_unified = hierarchy == 0;

	return has_room_for_id << 30 | is_freezer << 29 | is_unified << 28 | (depth & 0xfff) << 16 |
	       (~hierarchy & 0xffff);
}

/* Returns the task's highest-ranked cgroup, falling back to the unified hierarchy. */
__noinline u64 select_cgroup(u64 task_ptr)
{
	struct task_struct *task = (void *)task_ptr;
	struct css_set *cset = BPF_CORE_READ(task, cgroups);
	struct cgroup *freezer = freezer_cgroup(cset);
	struct cgroup *best = BPF_CORE_READ(cset, dfl_cgrp);
	u64 head = cgroup_list_head(cset);
	struct list_head *entry = (void *)head;
	u32 best_rank = 0;

	for (u32 i = 0; i < HIERARCHIES_MAX; i++) {
		entry = BPF_CORE_READ(entry, next);
		if (!entry || (u64)entry == head)
			break;

		struct cgroup *cgroup = entry_to_cgroup(entry);
		u32 rank = cgroup_rank((u64)cgroup, (u64)freezer);

		if (rank > best_rank) {
			best_rank = rank;
			best = cgroup;
		}
	}
	return (u64)best;
}

/* Returns the kernfs node `distance` levels up, or 0 if it's too far away. */
__noinline u64 kernfs_ancestor(u64 node, u32 distance)
{
	for (u32 step = 1; step <= CGROUP_SKIPPED_MAX; step++) {
		node = kernfs_parent(node);
		if (step >= distance)
			return node;
	}
	return 0;
}

/*
 * Appends a cgroup's path components, leaf first. A nested node's cgroups live under the cgroup of
 * the node's own container. Ancestors shared with the node's init are omitted so that the node
 * itself isn't mistaken for a container.
 *
 * A deep path keeps only its root end, which identifies the container or unit. The process may have
 * chosen the other names itself.
 */
__noinline u32 append_cgroup(u64 cgroup_ptr)
{
	struct scratch *scratch = get_scratch();
	struct kernfs_node *node = BPF_CORE_READ((struct cgroup *)cgroup_ptr, kn);
	u64 init_dir = NODE_IS_NESTED ? init_cgroup_dir(cgroup_ptr) : 0;
	u32 depth = BPF_CORE_READ((struct cgroup *)cgroup_ptr, level);
	bool truncated = depth > CGROUP_NAMES_MAX;
	u32 start;

	if (!scratch)
		return 0;
	start = scratch->tail_bytes;
	if (start > TAIL_START_MAX)
		return pack_span(0, 0, true);

	if (truncated) {
		append_gap(scratch);
		node = (void *)kernfs_ancestor((u64)node, depth - CGROUP_NAMES_MAX);
	}
	for (int step = 0; step < CGROUP_NAMES_MAX; step++) {
		struct kernfs_node *parent = (void *)kernfs_parent((u64)node);

		if (!parent || (NODE_IS_NESTED && cgroup_is_descendant(init_dir, (u64)node)))
			break;
		if (!append_name(scratch, start, BPF_CORE_READ(node, name)))
			return pack_span(0, 0, true);
		node = parent;
	}
	return pack_span(start, (scratch->tail_bytes - start) & 0x7fff, truncated);
}
