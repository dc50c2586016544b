/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Program arrays for tail calls. */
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
 * Since 6.13, programs get a private per-CPU stack, on the assumption that they're never reentered
 * on the same CPU. Standbys (preemption.h) break that assumption. Programs that contain a tail call
 * use the task's stack instead, so this macro adds a dummy tail call. It always fails because index
 * 1 is out of bounds.
 */
#ifdef DIRECT_READS
#define FORCE_TASK_STACK(ctx, slot) bpf_tail_call(ctx, &slot, 1)
#else
#define FORCE_TASK_STACK(ctx, slot)
#endif
