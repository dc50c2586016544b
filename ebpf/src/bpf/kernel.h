/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Minimal definitions of the kernel types that the programs read, plus kernel constants and helpers
 * for reading kernel memory.
 *
 * Field offsets here don't matter, because the loader relocates every access against the running
 * kernel's BTF (CO-RE). A `___suffix` marks a flavor: an alternate definition of the same type.
 */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <linux/bpf.h>
#include <bpf/bpf_helpers.h>
#include <bpf/bpf_core_read.h>
#include <bpf/bpf_tracing.h>

typedef __u8 u8;
typedef __s8 s8;
typedef __u16 u16;
typedef __u32 u32;
typedef __u64 u64;
typedef __s32 s32;
typedef __s64 s64;

#pragma clang attribute push(__attribute__((preserve_access_index)), apply_to = record)

#if defined(__TARGET_ARCH_x86)
struct pt_regs {
	unsigned long r10, r9, r8, bp, bx, cx, dx, si, di, orig_ax;
};

struct fork_frame {
	struct pt_regs regs;
};

struct thread_struct {
	unsigned long sp;
};
#elif defined(__TARGET_ARCH_arm64)
struct pt_regs {
	u64 regs[31];
	u64 orig_x0;
	s32 syscallno;
};

struct cpu_context {
	unsigned long sp;
};

struct thread_struct {
	struct cpu_context cpu_context;
};
#endif

struct hlist_bl_node {
	struct hlist_bl_node **pprev;
};

struct hlist_node {
	struct hlist_node *next;
};

struct hlist_head {
	struct hlist_node *first;
};

struct qstr {
	u32 len;
	const unsigned char *name;
};

struct super_block {
	u32 s_dev;
	unsigned long s_magic;
	struct dentry *s_root;
	struct user_namespace *s_user_ns;
};

typedef struct {
	u32 val;
} kuid_t;

typedef struct {
	u32 val;
} kgid_t;

struct timespec64 {
	s64 tv_sec;
	long tv_nsec;
};

struct inode {
	unsigned short i_mode;
	kuid_t i_uid;
	kgid_t i_gid;
	struct super_block *i_sb;
	unsigned long i_ino;
	unsigned int i_nlink;
	s64 i_size;
	unsigned int i_generation;
	struct hlist_head i_dentry;
	void *i_private;
	/* since 6.11 */
	s64 i_mtime_sec;
	s64 i_ctime_sec;
	u32 i_mtime_nsec;
	u32 i_ctime_nsec;
};

/* 6.7 to 6.10 */
struct inode___underscored_times {
	struct timespec64 __i_mtime;
	struct timespec64 __i_ctime;
};

/* up to 6.5; 6.6 has i_mtime with __i_ctime */
struct inode___plain_times {
	struct timespec64 i_mtime;
	struct timespec64 i_ctime;
};

union shortname_store {
	unsigned long words[4];
};

struct dentry {
	struct hlist_bl_node d_hash;
	struct dentry *d_parent;
	struct qstr d_name;
	struct inode *d_inode;
	struct hlist_node d_alias;
	/* since 6.14 */
	union shortname_store d_shortname;
};

struct dentry___name_array {
	unsigned char d_iname[32];
};

struct dentry___named_union {
	union {
		struct hlist_node d_alias;
	} d_u;
};

struct ovl_inode {
	struct inode vfs_inode;
	struct dentry *__upperdentry;
};

struct vfsmount {
	struct dentry *mnt_root;
	struct super_block *mnt_sb;
};

struct mount {
	struct mount *mnt_parent;
	struct dentry *mnt_mountpoint;
	struct vfsmount mnt;
	struct mnt_namespace *mnt_ns;
};

struct path {
	struct vfsmount *mnt;
	struct dentry *dentry;
};

typedef struct {
	int counter;
} atomic_t;

typedef struct {
	s64 counter;
} atomic64_t;

typedef struct {
	atomic64_t refcnt;
} file_ref_t;

struct file {
	struct path f_path;
	struct inode *f_inode;
	const struct file_operations *f_op;
	unsigned int f_mode;
	unsigned int f_flags;
	void *private_data;
	/* The reference count, biased by -1. */
	file_ref_t f_ref;
};

/* up to 6.12 */
struct file___counted {
	atomic64_t f_count;
};

struct fdtable {
	unsigned int max_fds;
	struct file **fd;
	unsigned long *open_fds;
};

struct files_struct {
	atomic_t count;
	struct fdtable *fdt;
};

struct fs_struct {
	struct path root;
	struct path pwd;
};

struct ns_common {
	unsigned int inum;
};

struct task_struct;

struct pid_namespace {
	struct task_struct *child_reaper;
	struct ns_common ns;
};

struct user_namespace {
	int level;
	struct ns_common ns;
};

struct mnt_namespace {
	struct ns_common ns;
	struct user_namespace *user_ns;
};

struct net {
	struct ns_common ns;
};

struct nsproxy {
	struct mnt_namespace *mnt_ns;
	struct net *net_ns;
};

struct upid {
	int nr;
	struct pid_namespace *ns;
};

struct pid {
	unsigned int level;
	struct upid numbers[1];
};

/* Two u32s up to 6.2, and one u64 since. The layouts are identical on little-endian machines. */
typedef struct {
	u64 val;
} kernel_cap_t;

struct group_info {
	int ngroups;
	kgid_t gid[1];
};

struct cred {
	kuid_t euid;
	kgid_t egid;
	kuid_t fsuid;
	kgid_t fsgid;
	kernel_cap_t cap_inheritable;
	kernel_cap_t cap_permitted;
	kernel_cap_t cap_effective;
	struct user_namespace *user_ns;
	struct group_info *group_info;
};

struct tty_driver {
	int major;
	int minor_start;
};

struct tty_struct {
	struct tty_driver *driver;
	int index;
};

struct signal_struct {
	atomic_t live;
	struct pid *pids[4];
	struct tty_struct *tty;
	unsigned int is_child_subreaper : 1;
	unsigned int has_child_subreaper : 1;
};

struct mm_struct {
	unsigned long arg_start, arg_end, env_start, env_end;
	struct file *exe_file;
};

struct kernfs_node {
	struct kernfs_node *parent;
	const char *name;
	u64 id;
};

/* since 6.15 */
struct kernfs_node___rcu {
	struct kernfs_node *__parent;
};

struct list_head {
	struct list_head *next;
};

enum cgroup_subsys_id {
	freezer_cgrp_id,
};

struct cgroup_root {
	int hierarchy_id;
};

struct cgroup {
	struct kernfs_node *kn;
	struct cgroup_root *root;
	int level;
};

struct cgrp_cset_link {
	struct cgroup *cgrp;
	struct list_head cgrp_link;
};

struct cgroup_subsys_state {
	struct cgroup *cgroup;
};

struct css_set {
	struct cgroup_subsys_state *subsys[1];
	struct cgroup *dfl_cgrp;
	struct list_head cgrp_links;
};

struct thread_info {
	unsigned long flags;
	/* Only on x86-64. */
	u32 status;
};

struct task_struct {
	struct thread_info thread_info;
	unsigned int flags;
	unsigned int ptrace;
	struct mm_struct *mm;
	int exit_code;
	int pid;
	int tgid;
	struct task_struct *real_parent;
	struct task_struct *group_leader;
	struct pid *thread_pid;
	u64 start_boottime;
	const struct cred *cred;
	char comm[16];
	struct fs_struct *fs;
	struct files_struct *files;
	struct nsproxy *nsproxy;
	struct signal_struct *signal;
	kuid_t loginuid;
	struct css_set *cgroups;
	struct thread_struct thread;
};

struct audit_task_info {
	kuid_t loginuid;
};

/* Google's Container-Optimized OS kernel. */
struct task_struct___separate_audit {
	struct audit_task_info *audit;
};

struct linux_binprm {
	const char *filename;
	unsigned int secureexec : 1;
};

struct bpf_subprog_info {
	bool might_sleep : 1;
};

struct trace_event {
	int type;
};

struct trace_event_call {
	struct trace_event event;
};

struct trace_event_raw_sys_exit {
	long ret;
};

struct trace_event_raw_io_uring_submit_req {
	void *req;
};

struct trace_event_raw_io_uring_complete {
	void *ctx;
	void *req;
	u64 user_data;
	int res;
};

struct seq_file;

struct bpf_iter_meta {
	struct seq_file *seq;
};

struct bpf_iter__task {
	struct bpf_iter_meta *meta;
	struct task_struct *task;
};

struct in6_addr {
	union {
		u8 u6_addr8[16];
	} in6_u;
};

typedef struct {
	struct net *net;
} possible_net_t;

struct sock_common {
	u32 skc_daddr;
	u32 skc_rcv_saddr;
	u16 skc_dport;
	u16 skc_num;
	unsigned short skc_family;
	unsigned char skc_state;
	possible_net_t skc_net;
	struct in6_addr skc_v6_daddr;
	struct in6_addr skc_v6_rcv_saddr;
};

struct bpf_local_storage {
	void *owner;
};

struct sock {
	struct sock_common __sk_common;
	struct socket *sk_socket;
	u16 sk_type;
	u16 sk_protocol;
	u8 sk_userlocks;
	u32 sk_max_ack_backlog;
	struct bpf_local_storage *sk_bpf_storage;
};

struct tcp_sock {
	u64 bytes_sent;
	u64 bytes_retrans;
	u64 bytes_acked;
};

struct socket {
	short type;
	struct file *file;
	struct sock *sk;
};

struct sockaddr_un {
	u16 sun_family;
};

struct unix_address {
	int len;
	struct sockaddr_un name[1];
};

struct unix_sock {
	struct unix_address *addr;
	struct sock *peer;
};

struct filename {
	const char *name;
};

struct open_how {
	u64 flags, mode, resolve;
};

struct io_cqe {
	s32 res;
	/* The request's file descriptor. Only valid until the request is issued. */
	int fd;
};

struct io_rsrc_node {
	unsigned long file_ptr;
};

struct io_rsrc_data {
	unsigned int nr;
	struct io_rsrc_node **nodes;
};

struct io_file_table {
	struct io_rsrc_data data;
};

struct io_wq_work_node {
	struct io_wq_work_node *next;
};

struct io_wq_work_list {
	struct io_wq_work_node *first, *last;
};

struct io_submit_state {
	/* Requests in this batch that have completed but haven't been reported. Since 5.16. */
	struct io_wq_work_list compl_reqs;
};

struct io_ring_ctx {
	unsigned int flags;
	struct io_submit_state submit_state;
	struct io_file_table file_table;
};

/* up to 6.12 */
struct io_file_table___slots {
	unsigned long *files;
};

struct io_ring_ctx___slots {
	unsigned int nr_user_files;
	struct io_file_table___slots file_table;
};

/* An io_uring request. It starts with one of the per-operation argument structs below. */
struct io_kiocb {
	struct file *file;
	u8 opcode;
	/* 64 bits since 6.10; the lower half is the same. */
	u32 flags;
	struct io_cqe cqe;
	struct io_ring_ctx *ctx;
	void *async_data;
	struct io_wq_work_node comp_list;
};

struct io_open {
	int dfd;
	u32 file_slot;
	struct filename *filename;
	struct open_how how;
};

struct io_unlink {
	int dfd;
	int flags;
	struct filename *filename;
};

struct io_mkdir {
	int dfd;
	unsigned short mode;
	struct filename *filename;
};

struct io_rename {
	int old_dfd, new_dfd;
	struct filename *oldpath, *newpath;
	int flags;
};

struct io_link {
	int old_dfd, new_dfd;
	struct filename *oldpath, *newpath;
	int flags;
};

struct io_socket {
	int domain, type, protocol;
	u32 file_slot;
};

struct io_accept {
	void *addr;
	int *addr_len;
	int flags;
	u32 file_slot;
};

struct io_connect {
	void *addr;
	int addr_len;
};

struct io_listen {
	int backlog;
};

struct io_shutdown {
	int how;
};

struct io_ftrunc {
	s64 len;
};

struct xattr_name {
	char name[1];
};

struct kernel_xattr_ctx {
	struct xattr_name *kname;
};

struct io_xattr {
	struct kernel_xattr_ctx ctx;
	struct filename *filename;
};

/* Newer kernels wrap request paths in this struct. */
struct delayed_filename {
	struct filename *__incomplete_filename;
};

struct io_open___delayed {
	struct delayed_filename filename;
};

struct io_unlink___delayed {
	struct delayed_filename filename;
};

struct io_mkdir___delayed {
	struct delayed_filename filename;
};

struct io_xattr___delayed {
	struct delayed_filename filename;
};

struct io_rename___delayed {
	struct delayed_filename oldpath, newpath;
};

struct io_link___delayed {
	struct delayed_filename oldpath, newpath;
};

struct io_splice {
	u64 len;
	int splice_fd_in;
	unsigned int flags;
};

struct io_sr_msg {
	void *buf;
	int len, msg_flags;
};

/*
 * For kernels that don't copy the destination address from user space until they issue the request.
 */
struct io_sr_msg___addressed {
	unsigned short addr_len;
	void *addr;
};

struct msghdr {
	void *msg_name;
	int msg_namelen;
};

struct __kernel_sockaddr_storage {
	unsigned short ss_family;
};

struct io_async_msghdr {
	struct msghdr msg;
	struct __kernel_sockaddr_storage addr;
};

#pragma clang attribute pop

/*
 * An optimization barrier for use after a bounds check. Without it, clang may merge two comparisons
 * into a subtraction, or spill the value before the check and reload it afterward. Either one makes
 * verifiers before 6.8 lose track of the bound. Use 64-bit values: before 5.16, narrower values
 * lose their bounds when spilled.
 */
#define BARRIER_VAR(value) asm volatile("" : "+r"(value))

#ifdef DIRECT_READS
/*
 * Since 6.2, bpf_rdonly_cast lets a program read any kernel address with a plain load, which yields
 * 0 if the address is invalid. This is about ten times faster than a helper call, and the verifier
 * optimizes away the cast. Our loader, aya, can't link kfuncs, so the programs call a placeholder
 * helper ID that lib.rs patches before loading.
 */
static void *(*const rdonly_cast)(u64 address, u32 type) = (void *)0x7ca57ca5;

/*
 * Loads an integer from a kernel address. timespec64 is just a convenient type that starts with a
 * 64-bit integer, which makes the verifier treat the result as a scalar, like a value read with
 * bpf_probe_read_kernel.
 */
#define LOAD(type, address) \
	(*(volatile type *)rdonly_cast((u64)(address), bpf_core_type_id_kernel(struct timespec64)))

/* Copies kernel memory. `size` must be a constant. */
static __always_inline void read_kernel(void *target, u32 size, const void *address)
{
	if (size == sizeof(u64))
		*(u64 *)target = LOAD(u64, address);
	else if (size == sizeof(u32))
		*(u32 *)target = LOAD(u32, address);
	else if (size == sizeof(u16))
		*(u16 *)target = LOAD(u16, address);
	else if (size == sizeof(u8))
		*(u8 *)target = LOAD(u8, address);
	else
		bpf_probe_read_kernel(target, size, address);
}

/* Make BPF_CORE_READ use `read_kernel` for each pointer dereference. */
#undef bpf_core_read
#define bpf_core_read(target, size, member) \
	read_kernel(target, size, (const void *)__builtin_preserve_access_index(member))
#else
#define read_kernel bpf_probe_read_kernel
#endif

static __always_inline struct dentry *alias_to_dentry(struct hlist_node *alias)
{
	if (bpf_core_field_exists(struct dentry___named_union, d_u))
		return (void *)alias -
		       bpf_core_field_offset(struct dentry___named_union, d_u.d_alias);
	return (void *)alias - bpf_core_field_offset(struct dentry, d_alias);
}

/* Returns the offset of the buffer in which a dentry stores a short name. */
static __always_inline u64 inline_name_offset(void)
{
	u64 offset;

	/* The kernel rejects a program that loads a missing field's offset, even speculatively. */
	if (bpf_core_field_exists(struct dentry, d_shortname)) {
		offset = bpf_core_field_offset(struct dentry, d_shortname);
		BARRIER_VAR(offset);
		return offset;
	}
	return bpf_core_field_offset(struct dentry___name_array, d_iname);
}

/* Values from `enum pid_type`, stable since 4.19. */
#define PIDTYPE_TGID 1
#define PIDTYPE_PGID 2
#define PIDTYPE_SID 3

/*
 * Converts open flags between their native values and the x86-64 values used in records and
 * filters. On Arm, the values of O_DIRECTORY and O_NOFOLLOW are swapped with those of O_DIRECT and
 * O_LARGEFILE.
 */
static __always_inline u64 convert_open_flags(u64 flags)
{
#if defined(__TARGET_ARCH_arm64)
	return (flags & ~0740000ULL) | (flags & 0140000) << 2 | (flags & 0600000) >> 2;
#else
	return flags;
#endif
}

#define PROC_SUPER_MAGIC 0x9fa0
#define AT_FDCWD -100
#define IPPROTO_TCP 6
#define IPPROTO_UDP 17
/* Set by the kernel for every open without O_PATH. */
#define O_LARGEFILE 0100000
#define FMODE_READ 1
#define FMODE_WRITE 2
#define S_IFMT 0170000
#define S_ISUID 04000
#define S_ISGID 02000
#define S_ISVTX 01000
#define S_IWUSR 0200
#define S_IWGRP 0020
#define S_IWOTH 0002
#define S_IFREG 0100000
#define S_IFSOCK 0140000
