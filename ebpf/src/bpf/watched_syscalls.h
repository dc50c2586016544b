/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * The syscalls that self-protection checks. The list is compiled in, because an attacker with root
 * access could edit a map.
 */
#pragma once

#include "kernel.h"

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

static __always_inline enum watched_syscall classify_native(u32 nr)
{
	switch (nr) {
#if defined(__TARGET_ARCH_x86)
	case 2: /* open */
	case 85: /* creat */
	case 257: /* openat */
		return SYSCALL_OPEN;
	case 101: /* ptrace */
	case 521: /* ptrace in the x32 ABI */
		return SYSCALL_PTRACE;
	case 310: /* process_vm_readv */
	case 539: /* process_vm_readv in the x32 ABI */
		return SYSCALL_PROCESS_VM_READV;
	case 311: /* process_vm_writev */
	case 540: /* process_vm_writev in the x32 ABI */
		return SYSCALL_PROCESS_VM_WRITEV;
	case 321: /* bpf */
		return SYSCALL_BPF;
	case 302: /* prlimit64 */
		return SYSCALL_PRLIMIT;
#elif defined(__TARGET_ARCH_arm64)
	case 56: /* openat */
		return SYSCALL_OPEN;
	case 117: /* ptrace */
		return SYSCALL_PTRACE;
	case 270: /* process_vm_readv */
		return SYSCALL_PROCESS_VM_READV;
	case 271: /* process_vm_writev */
		return SYSCALL_PROCESS_VM_WRITEV;
	case 280: /* bpf */
		return SYSCALL_BPF;
	case 261: /* prlimit64 */
		return SYSCALL_PRLIMIT;
#endif
	case NR_OPENAT2:
		return SYSCALL_OPEN;
	case NR_PIDFD_GETFD:
		return SYSCALL_PIDFD_GETFD;
	default:
		return SYSCALL_OTHER;
	}
}

static __always_inline enum watched_syscall classify_compat(u32 nr)
{
	switch (nr) {
	case 5: /* open */
	case 8: /* creat */
	case NR_OPENAT2:
		return SYSCALL_OPEN;
	case 26: /* ptrace */
		return SYSCALL_PTRACE;
#if defined(__TARGET_ARCH_x86)
	case 295: /* openat */
		return SYSCALL_OPEN;
	case 347: /* process_vm_readv */
		return SYSCALL_PROCESS_VM_READV;
	case 348: /* process_vm_writev */
		return SYSCALL_PROCESS_VM_WRITEV;
	case 357: /* bpf */
		return SYSCALL_BPF;
	case 340: /* prlimit64 */
		return SYSCALL_PRLIMIT;
#elif defined(__TARGET_ARCH_arm64)
	case 322: /* openat */
		return SYSCALL_OPEN;
	case 376: /* process_vm_readv */
		return SYSCALL_PROCESS_VM_READV;
	case 377: /* process_vm_writev */
		return SYSCALL_PROCESS_VM_WRITEV;
	case 386: /* bpf */
		return SYSCALL_BPF;
	case 369: /* prlimit64 */
		return SYSCALL_PRLIMIT;
#endif
	case NR_PIDFD_GETFD:
		return SYSCALL_PIDFD_GETFD;
	default:
		return SYSCALL_OTHER;
	}
}

/*
 * Returns whether `nr` is a watched syscall in either the 64-bit or the 32-bit ABI. This cheap
 * check rules out most syscalls without reading the task to determine its ABI.
 */
static __always_inline bool is_watched_in_any_abi(u32 nr)
{
	return classify_native(nr) != SYSCALL_OTHER || classify_compat(nr) != SYSCALL_OTHER;
}
