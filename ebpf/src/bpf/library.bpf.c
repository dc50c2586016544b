/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Shared libraries that may not be installed software. Watching `mmap` covers every way of naming
 * one, such as LD_PRELOAD, a search path or a plugin setting.
 */
#include "ownership.h"
#include "user_memory.h"

#define PROT_EXEC 4
#define MAP_SHARED 1
#define MAP_ANONYMOUS 0x20

/* Covers how long the journal holds a temporary file, plus the 37 seconds that TAI may be ahead. */
#define NEW_FILE_NS (60 * 1000000000ULL)

/* This helper was added in Linux 6.1, so the build machine's headers may lack it. */
enum bpf_func_id___tai {
	BPF_FUNC_ktime_get_tai_ns___tai = 208
};
static u64 (*const ktime_get_tai_ns)(void) = (void *)BPF_FUNC_ktime_get_tai_ns___tai;

/* Shared mappings are left out, because just-in-time compilers create them all the time. */
static __always_inline bool maps_library(const struct call *call)
{
	return call->arguments[2] & PROT_EXEC &&
	       !(call->arguments[3] & (MAP_SHARED | MAP_ANONYMOUS));
}

static __always_inline u32 layer_flag(struct inode *inode)
{
	struct ovl_layers layers = {};

	if (BPF_CORE_READ(inode, i_sb, s_magic) != OVERLAYFS_SUPER_MAGIC)
		return 0;
	ovl_read_layers(&layers, inode);
	return ovl_layer_flag(&layers);
}

/* Root in a container can create root-owned files. User space tells them apart by their age. */
static __always_inline bool may_be_written_by_container(struct file *file, u32 layer)
{
	struct task_struct *task = current_task();

	if (layer)
		return layer == FILE_UPPER_LAYER;
	return BPF_CORE_READ(task, thread_pid, level) ||
	       file_mount(file) != file_mount(BPF_CORE_READ(task, mm, exe_file));
}

/* The journal must learn that a new file was loaded, even if root wrote it. */
static __always_inline bool is_new(struct inode *inode)
{
	return bpf_core_enum_value_exists(enum bpf_func_id___tai,
					  BPF_FUNC_ktime_get_tai_ns___tai) &&
	       ktime_get_tai_ns() - inode_ctime_ns(inode) < NEW_FILE_NS;
}

__noinline int record_library(void)
{
	struct scratch *scratch = get_scratch();
	struct library_record *record;
	struct inode *inode;
	struct file *file;
	u32 location, layer;

	if (!scratch || !maps_library(&scratch->call))
		return 0;
	file = fd_to_file(scratch->call.arguments[4]);
	if (!file)
		return 0;

	inode = BPF_CORE_READ(file, f_inode);
	location = library_location_flags((u64)file);
	layer = layer_flag(inode);
	if (location == EXEC_ROOT_OWNED && !may_be_written_by_container(file, layer) &&
	    !is_new(inode))
		return 0;

	record = START_RECORD(library_record, scratch);
	fill_syscall_header(&record->header, scratch, RECORD_LIBRARY);
	record->changed_ns = inode_ctime_ns(inode);
	record->location = location;
	record->layer = layer;
	return emit(sizeof(*record), scratch->call.plan.class);
}
