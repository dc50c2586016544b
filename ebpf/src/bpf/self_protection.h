/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Events that the self-protection programs write, mirrored field by field in self_protection.rs,
 * and the kernel types that only these programs read.
 */
#pragma once

#include "kernel.h"

/* Operations on the agent that are reported. */
enum tamper_action {
	/* `detail` is the signal, `object` says whether the kernel sent it. */
	TAMPER_SIGNAL = 1,
	/* `detail` is the request. */
	TAMPER_TRACE = 2,
	/* `detail` is 1 for writing. */
	TAMPER_MEMORY = 3,
	/* `object` is the descriptor that the caller requested. */
	TAMPER_DESCRIPTOR = 4,
	/*
	 * A file of /proc/<agent>: `detail` is 1 if it was opened for writing, `file` is its name,
	 * if known.
	 */
	TAMPER_PROC_FILE = 5,
	/* `detail` is the command, `object` the ID and `kind` the type of the object. */
	TAMPER_BPF = 6,
	/* A denied change of a file: `object` is the agent's descriptor of the file or a parent. */
	TAMPER_FILE = 7,
	/* A resource limit was set: `detail` is the resource. */
	TAMPER_LIMIT = 8,
};

/* What the ID of an `own_object` refers to. */
enum own_kind {
	OWN_THREAD = 1,
	OWN_PROGRAM = 2,
	OWN_MAP = 3,
	OWN_LINK = 4,
	OWN_PARENT = 5,
};

struct own_object {
	u32 kind;
	u32 id;
};

struct actor {
	u64 started_boot_ns;
	/* ID in the unified hierarchy. */
	u64 cgroup;
	u32 pid;
	u32 parent_pid;
	u32 uid;
	u32 login_uid;
	char name[16];
	char parent_name[16];
	/* File name of the executable, without its directory. */
	char program[32];
	/*
	 * The command line. Each argument ends with a zero byte, and what does not fit is cut off.
	 */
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
