/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Maps through which one program runs another by a tail call. */
#pragma once

#include "kernel.h"

/* Defines a map that holds one program. */
#define PROGRAM_SLOT(name)                             \
	struct {                                       \
		__uint(type, BPF_MAP_TYPE_PROG_ARRAY); \
		__uint(max_entries, 1);                \
		__type(key, u32);                      \
		__type(value, u32);                    \
	} name SEC(".maps")

/*
 * Since 6.13, the kernel gives a program one stack for each CPU, because it never runs a program
 * twice at once on a CPU. With standbys (preemption.h) that does happen. A program that contains a
 * tail call uses the stack of its task instead. So this macro adds a tail call that always fails,
 * because the slot has no index 1.
 */
#ifdef DIRECT_READS
#define USE_STACK_OF_TASK(ctx, slot) bpf_tail_call(ctx, &slot, 1)
#else
#define USE_STACK_OF_TASK(ctx, slot)
#endif
