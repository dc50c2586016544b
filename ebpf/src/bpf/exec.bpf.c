/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Successful and failed execs. */
#include "descriptors.h"
#include "ownership.h"
#include "real_path.h"

#define NR_EXECVE 59
#define CAP_DAC_OVERRIDE 1
/* Enough for a binary search of NGROUPS_MAX groups. */
#define GROUP_SEARCH_STEPS 16

static __always_inline bool in_group(const struct cred *cred, u32 gid)
{
	struct group_info *groups = BPF_CORE_READ(cred, group_info);
	u32 count = BPF_CORE_READ(groups, ngroups);
	const kgid_t *first = &groups->gid[0];
	kgid_t group = {};

	if (BPF_CORE_READ(cred, fsgid.val) == gid)
		return true;
	if (!count)
		return false;

	/* The groups are sorted. Use a mask, because the verifier would follow every branch. */
	for (int step = 0; step < GROUP_SEARCH_STEPS && count > 1; step++) {
		u32 half = count / 2;
		s64 difference;

		read_kernel(&group, sizeof(group), first + half);
		difference = (s64)gid - group.val;
		BARRIER_VAR(difference);
		difference >>= 63;
		BARRIER_VAR(difference);
		first += half & ~difference;
		count -= half;
	}
	read_kernel(&group, sizeof(group), first);
	return group.val == gid;
}

/* Returns whether the credentials grant write access, through the file mode or a capability. */
__noinline int may_write(u64 cred_ptr, u64 inode_ptr)
{
	const struct cred *cred = (void *)cred_ptr;
	struct inode *inode = (void *)inode_ptr;
	u16 mode = BPF_CORE_READ(inode, i_mode);
	u64 effective = 0;

	read_kernel(&effective, sizeof(effective), &cred->cap_effective);
	if (effective & (1ULL << CAP_DAC_OVERRIDE))
		return 1;

	if (BPF_CORE_READ(cred, fsuid.val) == BPF_CORE_READ(inode, i_uid.val))
		return !!(mode & S_IWUSR);
	if (in_group(cred, BPF_CORE_READ(inode, i_gid.val)))
		return !!(mode & S_IWGRP);
	return !!(mode & S_IWOTH);
}

static __always_inline bool is_memfd(struct file *file)
{
	char name[8] = {};

	bpf_probe_read_kernel_str(name, sizeof(name),
				  BPF_CORE_READ(file, f_path.dentry, d_name.name));
	return name[0] == 'm' && name[1] == 'e' && name[2] == 'm' && name[3] == 'f' &&
	       name[4] == 'd' && name[5] == ':';
}

/* If the current executable is a hard link or a bind mount, appends its original name. */
__noinline u32 append_original_exe_name(void)
{
	struct file *file = BPF_CORE_READ(current_task(), mm, exe_file);
	struct dentry *dentry = BPF_CORE_READ(file, f_path.dentry);
	struct inode *inode = BPF_CORE_READ(file, f_inode);

	if (has_other_links(dentry, BPF_CORE_READ(inode, i_nlink)))
		dentry = (void *)oldest_alias((u64)inode, 0);
	else if (!is_mounted_file(file))
		return 0;
	if ((u64)dentry <= ALIAS_UNKNOWN)
		return 0;
	return append_kernel_str((u64)BPF_CORE_READ(dentry, d_name.name));
}

static __always_inline void fill_executable(struct exec_record *record, struct task_struct *task)
{
	struct file *file = BPF_CORE_READ(task, mm, exe_file);
	struct inode *inode = BPF_CORE_READ(file, f_inode);

	fill_open_file(&record->exe, file);
	record->exe_generation = inode_generation((u64)inode);
	record->exe_changed_ns = inode_ctime_ns(inode);
	record->exe_modified_ns = inode_mtime_ns(inode);
	record->exe_original_name = to_span(append_original_exe_name());
	record->flags |= exe_location_flags((u64)task);

	if (may_write((u64)BPF_CORE_READ(task, cred), (u64)inode))
		record->flags |= EXEC_WRITABLE;
	if (!record->exe.links && (record->exe.flags & FILE_ROOTLESS) && is_memfd(file))
		record->flags |= EXEC_FROM_MEMFD;
}

/*
 * Returns whether the process gained privileges through the file's setuid bit, setgid bit or
 * capabilities. File capabilities don't count for a root process, which was already privileged
 * before the exec.
 */
static __always_inline bool gained_privileges(struct linux_binprm *bprm,
					      const struct exec_record *record)
{
	if (!BPF_CORE_READ_BITFIELD_PROBED(bprm, secureexec))
		return false;
	return record->exe.mode & (S_ISUID | S_ISGID) || record->task.uid;
}

static __always_inline void fill_args_and_env(struct exec_record *record, struct task_struct *task)
{
	struct mm_struct *mm = BPF_CORE_READ(task, mm);
	u64 arguments = BPF_CORE_READ(mm, arg_start), arguments_end = BPF_CORE_READ(mm, arg_end);
	u64 environment = BPF_CORE_READ(mm, env_start),
	    environment_end = BPF_CORE_READ(mm, env_end);
	u32 zero = 0;
	u16 *capture_env;

	record->arguments = to_span(append_user_bytes(arguments, arguments_end - arguments));
	capture_env = bpf_map_lookup_elem(&with_environment, &zero);
	if (capture_env && *capture_env)
		record->environment =
			to_span(append_user_bytes(environment, environment_end - environment));
}

/* Records a successful exec by the current task. */
static __always_inline int record_exec(struct linux_binprm *bprm)
{
	struct scratch *scratch = get_scratch();
	struct task_struct *task = current_task();
	struct fs_struct *fs = BPF_CORE_READ(task, fs);
	struct exec_record *record;

	if (!scratch || !in_scope())
		return 0;

	record = START_RECORD(exec_record, scratch);
	fill_header(&record->header, RECORD_EXEC, CLASS_CRITICAL, NR_EXECVE, /* result */ 0);
	fill_task(&record->task, task);
	record->filename = to_span(append_kernel_str((u64)BPF_CORE_READ(bprm, filename)));
	fill_args_and_env(record, task);

	fill_executable(record, task);
	if (gained_privileges(bprm, record))
		record->flags |= EXEC_PRIVILEGED;
	if (BPF_CORE_READ(task, ptrace))
		record->flags |= EXEC_TRACED;

	record->cwd = to_span(
		append_path((u64)BPF_CORE_READ(fs, pwd.dentry), (u64)BPF_CORE_READ(fs, pwd.mnt)));

	record->inherited = to_span(append_inherited_fds());
	fill_descriptors(&record->descriptors);
	emit(sizeof(*record), CLASS_CRITICAL);
	return 0;
}

DEFINE_STANDBYS(on_exec, sched_process_exec)

SEC("tp_btf/sched_process_exec")
int BPF_PROG(on_exec, struct task_struct *task, int old_pid, struct linux_binprm *bprm)
{
	return RUN_WITH_STANDBYS(on_exec, record_exec(bprm));
}

SEC("raw_tp/sched_process_exec")
int raw_exec(u64 *ctx)
{
	WITHOUT_PREEMPTION(record_exec((struct linux_binprm *)ctx[2]));
	return 0;
}

/* Records a failed execve. Successful calls are recorded by `on_exec`. */
__noinline int record_failed_exec(void)
{
	struct scratch *scratch = get_scratch();
	struct exec_record *record;

	if (!scratch || !scratch->call.result)
		return 0;

	record = START_RECORD(exec_record, scratch);
	fill_header(&record->header, RECORD_EXEC, scratch->call.plan.class,
		    scratch->call.plan.number, scratch->call.result);
	record->header.flags = scratch->call.header_flags;
	fill_task(&record->task, current_task());
	record->filename = to_span(
		append_user_str(scratch->call.arguments[scratch->call.plan.first_path & 7]));
	return emit(sizeof(*record), scratch->call.plan.class);
}
