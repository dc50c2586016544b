/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Number and arguments of a system call in the saved registers of each architecture. */
#pragma once

#include "current.h"

/* Bit of thread_info.status: the call used the 32-bit entry point. */
#define TS_COMPAT 2
#define X32_SYSCALL_BIT 0x40000000
/* From this number on, x32 calls use the structures of the 32-bit table. */
#define X32_OWN_NUMBERS 512

/* Returns the registers that the current task had in user space. This needs Linux 5.15. */
static __always_inline struct pt_regs *user_registers(void)
{
	return (struct pt_regs *)bpf_task_pt_regs(bpf_get_current_task_btf());
}

/* The result of a program on a perf event. With 0, tools such as `perf trace` would see nothing. */
#define PASS_TO_PERF 1

#if defined(__TARGET_ARCH_x86)

static __always_inline u32 call_number(struct pt_regs *regs)
{
	u32 number = regs->orig_ax;

	return number == (u32)-1 ? number : number & ~X32_SYSCALL_BIT;
}

static __always_inline bool is_compat(void)
{
	if (TASK_IS_TYPED) {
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

/* Bit of thread_info.flags: the program is a 32-bit one. */
#define TIF_32BIT (1 << 22)
/* The rows from here on are for calls that only 32-bit programs have. */
#define FIRST_ROW_OF_ABSENT 512
#define ARM64_EXECVE 221
#define ARM64_EXECVEAT 281
#define ARM_SEND 289
#define ARM_RECV 291

static __always_inline bool is_compat(void)
{
	if (TASK_IS_TYPED)
		return bpf_get_current_task_btf()->thread_info.flags & TIF_32BIT;
	return BPF_CORE_READ(current_task(), thread_info.flags) & TIF_32BIT;
}

static __always_inline u32 call_number(struct pt_regs *regs)
{
	u32 number = regs->syscallno;

	/*
	 * When a 64-bit program executes a 32-bit one, the call ends in 32-bit mode but keeps its
	 * 64-bit number. The 32-bit table would misread that number. Register r7 reveals this case:
	 * a real 32-bit call has its number there, whereas execve clears it.
	 */
	if ((number == ARM64_EXECVE || number == ARM64_EXECVEAT) && !regs->regs[7] && is_compat())
		return -1;
	return number < FIRST_ROW_OF_ABSENT ? number : -1;
}

/* The first argument is read from `orig_x0`, because the result of the call has replaced x0. */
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
	if (regs->syscallno == ARM_SEND || regs->syscallno == ARM_RECV)
		out[4] = out[5] = 0;
}

#endif
