/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Architecture-specific access to the syscall number and arguments in the saved registers. */
#pragma once

#include "current.h"

/* Set in thread_info.status if the syscall used the 32-bit entry point. */
#define TS_COMPAT 2
#define X32_SYSCALL_BIT 0x40000000
/* The first x32-specific syscall number. These syscalls use the 32-bit struct layouts. */
#define NR_X32_BASE 512

/* Returns the current task's user-space registers. Requires Linux 5.15. */
static __always_inline struct pt_regs *current_pt_regs(void)
{
	return (struct pt_regs *)bpf_task_pt_regs(bpf_get_current_task_btf());
}

#if defined(__TARGET_ARCH_x86)

static __always_inline u32 syscall_nr(struct pt_regs *regs)
{
	/* -1, which means no syscall, stays out of range. */
	return regs->orig_ax & ~X32_SYSCALL_BIT;
}

static __always_inline bool in_compat_syscall(void)
{
	if (HAS_TASK_BTF) {
		struct task_struct *task = bpf_get_current_task_btf();

		return task->thread_info.status & TS_COMPAT;
	}
	return BPF_CORE_READ(current_task(), thread_info.status) & TS_COMPAT;
}

static __always_inline void read_native_arguments(u64 *out, struct pt_regs *regs)
{
	out[0] = regs->di;
	out[1] = regs->si;
	out[2] = regs->dx;
	out[3] = regs->r10;
	out[4] = regs->r8;
	out[5] = regs->r9;
}

static __always_inline void read_compat_arguments(u64 *out, struct pt_regs *regs)
{
	out[0] = (u32)regs->bx;
	out[1] = (u32)regs->cx;
	out[2] = (u32)regs->dx;
	out[3] = (u32)regs->si;
	out[4] = (u32)regs->di;
	out[5] = (u32)regs->bp;
}

#elif defined(__TARGET_ARCH_arm64)

/* Set in thread_info.flags for 32-bit processes. */
#define TIF_32BIT (1 << 22)
/*
 * Rows in `calls` from this index up are reserved for syscalls that only exist in the 32-bit ABI.
 */
#define FIRST_COMPAT_ONLY_ROW 512
#define NR_ARM64_EXECVE 221
#define NR_ARM64_EXECVEAT 281
#define NR_ARM_SEND 289
#define NR_ARM_RECV 291

static __always_inline bool in_compat_syscall(void)
{
	if (HAS_TASK_BTF)
		return bpf_get_current_task_btf()->thread_info.flags & TIF_32BIT;
	return BPF_CORE_READ(current_task(), thread_info.flags) & TIF_32BIT;
}

static __always_inline u32 syscall_nr(struct pt_regs *regs)
{
	u32 nr = regs->syscallno;

	/*
	 * When a 64-bit process execs a 32-bit binary, the syscall returns in 32-bit mode but keeps
	 * its 64-bit number, which means something else in the 32-bit table. Return -1 in that
	 * case. To detect it, check r7: a real 32-bit syscall has its number there, whereas execve
	 * clears the register.
	 */
	if ((nr == NR_ARM64_EXECVE || nr == NR_ARM64_EXECVEAT) && !regs->regs[7] &&
	    in_compat_syscall())
		return -1;
	return nr < FIRST_COMPAT_ONLY_ROW ? nr : -1;
}

/* The first argument comes from `orig_x0` because the return value overwrites x0. */
static __always_inline void read_native_arguments(u64 *out, struct pt_regs *regs)
{
	out[0] = regs->orig_x0;
	out[1] = regs->regs[1];
	out[2] = regs->regs[2];
	out[3] = regs->regs[3];
	out[4] = regs->regs[4];
	out[5] = regs->regs[5];
}

static __always_inline void read_compat_arguments(u64 *out, struct pt_regs *regs)
{
	read_native_arguments(out, regs);
	for (int i = 0; i < 6; i++)
		out[i] = (u32)out[i];
	/* send and recv are recorded as sendto and recvfrom without an address. */
	if (regs->syscallno == NR_ARM_SEND || regs->syscallno == NR_ARM_RECV)
		out[4] = out[5] = 0;
}

#endif
