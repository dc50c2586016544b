/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Filters opens by path. Each substring that the rules look for is represented by two of its
 * trigrams (three-byte sequences). A path can only match an alternative (see value_filter.h) if it
 * contains both trigrams of a substring that the alternative looks for.
 *
 * Trigrams never span path components. Component order therefore doesn't matter, and user space
 * can't introduce new trigrams by making the path absolute and normalizing it.
 */
#pragma once

#include "value_filter.h"

/* The table size must equal 2^(32 - TRIGRAM_HASH_SHIFT). */
#define TRIGRAMS_MAX 4096
#define TRIGRAM_HASH_SHIFT 20
/* An open isn't filtered if the combined length of its paths exceeds this limit. */
#define SCANNED_BYTES_MAX 512

struct path_trigrams {
	/*
	 * Masks of alternatives, indexed by trigram hash. The low 32 bits are for a substring's
	 * first trigram, and the high 32 bits are for its second.
	 */
	u64 alternatives[TRIGRAMS_MAX];
};

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 16);
	__type(key, u32);
	__type(value, struct path_trigrams);
} path_trigrams SEC(".maps");

/*
 * Files named by rules. They're keyed by device and inode because they can also be opened through
 * other paths. Entries with device 0 hold a hash of the path instead, which also covers containers
 * and newly created files.
 */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 4096);
	__type(key, struct file_identity);
	__type(value, u8);
} named_files SEC(".maps");

#define NAMED_INODE_BUCKETS 8192

/* Rules out most files without hashing. Nonzero at each inode number in `named_files`, wrapped. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, u32);
	__type(value, u8[NAMED_INODE_BUCKETS]);
} named_inodes SEC(".maps");

/* Looks up the trigram in the low three bytes of `word`. */
static __always_inline u64 match_trigram(const struct path_trigrams *table, u32 word)
{
	u64 entry = (u64)(word * 0xc2b2af00U >> TRIGRAM_HASH_SHIFT) * sizeof(u64);

	/* This runs for every byte of every path, and the compiler would copy `table` first. */
	asm("%0 += %1" : "+r"(entry) : "r"(table));
	return *(u64 *)entry;
}

/*
 * Returns the alternatives that the paths in the tail can match. If the paths can't be scanned,
 * returns all alternatives.
 */
__noinline int match_tail_paths(u32 trigrams)
{
	struct scratch *scratch = get_scratch();
	u32 index = trigrams - 1;
	struct path_trigrams *table = bpf_map_lookup_elem(&path_trigrams, &index);
	u64 found, length;
	u8 *tail;

	if (!scratch || !table)
		return -1;

	tail = &scratch->bytes[FIXED_BYTES_MAX];
	length = scratch->tail_bytes;
	if (length > SCANNED_BYTES_MAX)
		return -1;
	BARRIER_VAR(length);

	/* Scan the tail as if it were zero-padded at both ends. */
	*(u64 *)&tail[length] = 0;
	found = match_trigram(table, *(u32 *)tail << 8);
	/*
	 * Keep the loop branch-free apart from the exit check. The verifier would explore every
	 * combination of any additional branches.
	 */
	for (u64 off = 0; off < SCANNED_BYTES_MAX; off += 6) {
		if (off + 2 >= length)
			break;
#pragma unroll
		for (int i = 0; i < 6; i++) {
			found |= match_trigram(table, *(volatile u32 *)&tail[off + i]);
			/* Interleaving the lookups would spill registers. */
			BARRIER_VAR(found);
		}
	}

	/* An alternative can only match if both of its trigrams were found. */
	return found & found >> 32;
}

#ifdef DIRECT_READS

/* Compares an inline name, which is shorter than INLINE_NAME_BYTES, with `given`. */
static __always_inline bool is_same_name(volatile u64 *words, const u8 *given, u64 length)
{
	u64 bits = length * 8;

	BARRIER_VAR(bits);
#pragma unroll
	for (u32 i = 0; i < INLINE_NAME_BYTES / sizeof(u64); i++) {
		u64 difference = words[i] ^ ((u64 *)given)[i];

		if (bits <= (i + 1) * 64)
			return !(difference << ((i + 1) * 64 - bits));
		if (difference)
			break;
	}
	return false;
}

/*
 * Walks up from a file while its names repeat those at the end of the path argument, which is the
 * first `end` bytes of the tail. They add no trigrams, so they needn't be copied and scanned again.
 * Returns true if that covers the whole path. Otherwise, `scratch->walk` holds the rest.
 */
__noinline int skip_given_names(u64 dentry_ptr, u64 vfsmount_ptr, u64 end)
{
	struct scratch *scratch = get_scratch();
	/* Typed pointers save a cast per load, but can't be passed to global functions. */
	struct dentry *dentry = rdonly_cast(dentry_ptr, bpf_core_type_id_kernel(struct dentry));
	struct mount *mount = rdonly_cast(vfsmount_ptr - bpf_core_field_offset(struct mount, mnt),
					  bpf_core_type_id_kernel(struct mount));
	struct dentry *mount_root = mount->mnt.mnt_root;
	u64 name_offset = inline_name_offset();

	if (!scratch)
		return false;

	for (int step = 0; step < FAST_STEPS_MAX; step++) {
		struct dentry *parent;
		u64 length, start;
		u8 *given;

		if (dentry == mount_root) {
			struct mount *parent_mount = mount->mnt_parent;

			if (parent_mount == mount) {
				if (is_root_name(dentry->d_name.name))
					return true;
				break;
			}
			dentry = mount->mnt_mountpoint;
			mount = parent_mount;
			mount_root = mount->mnt.mnt_root;
			continue;
		}

		length = dentry->d_name.len;
		parent = dentry->d_parent;
		start = end - length;
		BARRIER_VAR(start);
		if (start > SCANNED_BYTES_MAX || length >= INLINE_NAME_BYTES || parent == dentry)
			break;

		given = &scratch->bytes[FIXED_BYTES_MAX + start];
		if ((given[-1] != '/' && start) ||
		    !is_same_name((void *)dentry + name_offset, given, length))
			break;
		dentry = parent;
		end = start - 1;
	}

	scratch->walk.dentry = dentry;
	scratch->walk.mount = mount;
	return false;
}

/* Appends the components of an opened file's path that aren't in its path argument. */
static __always_inline u32 append_new_names(struct scratch *scratch, struct dentry *dentry,
					    struct span argument)
{
	scratch->path_flags = 0;
	if (skip_given_names((u64)dentry, (u64)scratch->mount, argument.length))
		return 0;
	return append_path((u64)scratch->walk.dentry,
			   (u64)scratch->walk.mount + bpf_core_field_offset(struct mount, mnt));
}

#define SKIPS_GIVEN_NAMES true
#else
/* With helper calls, comparing a name costs as much as copying it. */
#define SKIPS_GIVEN_NAMES false
#define append_new_names(scratch, dentry, argument) 0
#endif

static __always_inline bool is_named_identity(const struct file_identity *identity)
{
	u32 zero = 0;
	u8 *buckets = bpf_map_lookup_elem(&named_inodes, &zero);

	return buckets && buckets[identity->inode % NAMED_INODE_BUCKETS] &&
	       bpf_map_lookup_elem(&named_files, identity);
}

/* Returns whether a rule names the file or, on overlayfs, the underlying file. */
static __always_inline bool is_named_file(struct scratch *scratch, const struct file_object *file)
{
	struct file_identity identity = { .device = file->device, .inode = file->inode };

	return is_named_identity(&identity) ||
	       (file->layer.length && is_named_identity(&scratch->real_file));
}

/*
 * Returns whether the tail has the components of every path that user space could associate with
 * the file.
 */
static __always_inline bool has_all_paths(struct scratch *scratch, const struct open_record *record)
{
	const struct file_object *file = &record->file;
	u32 lengths = record->path.raw.length | record->path.directory.length | file->path.length |
		      record->real_path.length;

	if (lengths & SPAN_TRUNCATED)
		return false;
	if (!(file->flags & FILE_PRESENT))
		return scratch->call.result < 0;
	/*
	 * If the record has both `layer` and `real_path`, there's no NUL between them in the tail,
	 * so the real path can't be scanned separately.
	 */
	if (record->uncertain || file->flags & FILE_ROOTLESS ||
	    (file->layer.length && record->real_path.length))
		return false;
	return (file->mode & S_IFMT) != S_IFREG ||
	       (file->links <= 1 && !is_named_file(scratch, file));
}

/* Returns the open's filter if all of its remaining alternatives depend on a path, or NULL. */
static __always_inline struct value_filter *get_path_filter(struct scratch *scratch)
{
	struct value_filter *filter = scratch->call.plan.values ? get_filter(scratch) : NULL;

	return filter && depends_on_path(filter, scratch->call.alternatives) ? filter : NULL;
}

/* Returns true, and counts the open as filtered, if no rule can match any of the file's paths. */
static __always_inline bool is_filtered_by_path(struct scratch *scratch,
						const struct value_filter *filter,
						const struct open_record *record)
{
	u32 mask = scratch->call.alternatives & match_tail_paths(filter->trigrams);

	if (mask & ~filter->in_containers || (mask && !is_definitely_on_host()) ||
	    !has_all_paths(scratch, record))
		return false;
	count_filtered(FILTERED_PATH);
	return true;
}
