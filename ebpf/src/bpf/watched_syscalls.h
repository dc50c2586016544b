/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * The syscalls that self-protection checks. The list is compiled in, because an attacker with root
 * access could edit a map.
 */
#pragma once

#include "registers.h"

enum watched_syscall {
	SYSCALL_OTHER,
	SYSCALL_OPEN,
	SYSCALL_PTRACE,
	SYSCALL_PROCESS_VM_READV,
	SYSCALL_PROCESS_VM_WRITEV,
	SYSCALL_PIDFD_GETFD,
	SYSCALL_BPF,
	SYSCALL_PRLIMIT,
};

/* These syscalls have the same number in every ABI. */
#define NR_OPENAT2 437
#define NR_PIDFD_GETFD 438

/* Must exceed the highest watched syscall number. */
#define WATCHED_NR_MAX 544

static const u8 watched_native[WATCHED_NR_MAX] = {
#if defined(__TARGET_ARCH_x86)
	[2] = SYSCALL_OPEN,
	[85] = SYSCALL_OPEN, /* creat */
	[101] = SYSCALL_PTRACE,
	[257] = SYSCALL_OPEN, /* openat */
	[302] = SYSCALL_PRLIMIT,
	[310] = SYSCALL_PROCESS_VM_READV,
	[311] = SYSCALL_PROCESS_VM_WRITEV,
	[321] = SYSCALL_BPF,
	/* The x32 ABI. */
	[521] = SYSCALL_PTRACE,
	[539] = SYSCALL_PROCESS_VM_READV,
	[540] = SYSCALL_PROCESS_VM_WRITEV,
#elif defined(__TARGET_ARCH_arm64)
	[56] = SYSCALL_OPEN, /* openat */
	[117] = SYSCALL_PTRACE,
	[261] = SYSCALL_PRLIMIT,
	[270] = SYSCALL_PROCESS_VM_READV,
	[271] = SYSCALL_PROCESS_VM_WRITEV,
	[280] = SYSCALL_BPF,
#endif
	[NR_OPENAT2] = SYSCALL_OPEN,
	[NR_PIDFD_GETFD] = SYSCALL_PIDFD_GETFD,
};

static const u8 watched_compat[WATCHED_NR_MAX] = {
	[5] = SYSCALL_OPEN,
	[8] = SYSCALL_OPEN, /* creat */
	[26] = SYSCALL_PTRACE,
#if defined(__TARGET_ARCH_x86)
	[295] = SYSCALL_OPEN, /* openat */
	[340] = SYSCALL_PRLIMIT,
	[347] = SYSCALL_PROCESS_VM_READV,
	[348] = SYSCALL_PROCESS_VM_WRITEV,
	[357] = SYSCALL_BPF,
#elif defined(__TARGET_ARCH_arm64)
	[322] = SYSCALL_OPEN, /* openat */
	[369] = SYSCALL_PRLIMIT,
	[376] = SYSCALL_PROCESS_VM_READV,
	[377] = SYSCALL_PROCESS_VM_WRITEV,
	[386] = SYSCALL_BPF,
#endif
	[NR_OPENAT2] = SYSCALL_OPEN,
	[NR_PIDFD_GETFD] = SYSCALL_PIDFD_GETFD,
};

/* Reads the task's ABI only if it matters, which it doesn't for most syscalls. */
static __always_inline enum watched_syscall classify_syscall(u64 nr)
{
	BARRIER_VAR(nr);
	if (nr >= WATCHED_NR_MAX)
		return SYSCALL_OTHER;

	u8 native = watched_native[nr], compat = watched_compat[nr];

	if (!(native | compat))
		return SYSCALL_OTHER;
	return in_compat_syscall() ? compat : native;
}
