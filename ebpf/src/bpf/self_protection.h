/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Self-protection event layouts (mirrored in self_protection.rs), and the kernel types that only
 * the self-protection programs use.
 */
#pragma once

#include "kernel.h"

/* The kinds of tampering that are reported. */
enum tamper_action {
	/* `detail` is the signal. `object` is 1 if the kernel sent it. */
	TAMPER_SIGNAL = 1,
	/* `detail` is the ptrace request. */
	TAMPER_PTRACE = 2,
	/* `detail` is 1 for process_vm_writev and 0 for process_vm_readv. */
	TAMPER_PROCESS_VM = 3,
	/* `object` is the target fd passed to pidfd_getfd. */
	TAMPER_PIDFD_GETFD = 4,
	/*
	 * A file under /proc/<agent> was opened. `detail` is 1 if it was opened for writing, and
	 * `file` is its name, if known.
	 */
	TAMPER_PROC_FILE = 5,
	/* `detail` is the command. `object` and `kind` are the BPF object's ID and type. */
	TAMPER_BPF = 6,
	/*
	 * A file modification was denied. `object` is the agent's descriptor for the file or its
	 * protected ancestor.
	 */
	TAMPER_FILE = 7,
	/* A resource limit was set. `detail` is the resource. */
	TAMPER_PRLIMIT = 8,
};

/* The type of an `own_object`. */
enum own_kind {
	OWN_THREAD = 1,
	OWN_PROGRAM = 2,
	OWN_MAP = 3,
	OWN_LINK = 4,
	OWN_PARENT = 5,
};

/* One of the agent's threads or BPF objects, or its parent process. */
struct own_object {
	u32 kind;
	u32 id;
};

/* The process behind a tampering event. */
struct actor {
	u64 started_boot_ns;
	/* The cgroup v2 ID. */
	u64 cgroup;
	u32 pid;
	u32 parent_pid;
	u32 uid;
	u32 login_uid;
	char name[16];
	char parent_name[16];
	/* The executable's basename. */
	char program[32];
	/* NUL-terminated command-line arguments, truncated to fit. */
	char arguments[128];
};

struct tamper_event {
	u64 boot_ns;
	s64 result;
	u32 action;
	u32 detail;
	u32 object;
	u32 kind;
	char file[16];
	struct actor actor;
};

#pragma clang attribute push(__attribute__((preserve_access_index)), apply_to = record)

struct kernel_siginfo {
	int si_code;
};

struct task_struct___traced {
	struct list_head ptraced;
	struct list_head ptrace_entry;
};

struct proc_inode {
	struct pid *pid;
	struct inode vfs_inode;
};

struct bpf_map {
	u32 id;
};

struct bpf_link {
	u32 id;
};

#pragma clang attribute pop
