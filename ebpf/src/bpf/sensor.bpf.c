/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Combines all event capture programs into one object with a shared set of maps.
 *
 * Start reading at `record_syscall` in syscall.bpf.c, which dispatches a completed syscall to the
 * handler named in its `call_plan`. The handler builds a record (records.h) in the per-CPU scratch
 * buffer (maps.h), and `emit` (ring_buffer.h) writes it to a ring buffer.
 *
 * Most hooks have two programs: `on_*` for BTF-enabled tracepoints and `raw_*` for raw tracepoints.
 * See preemption.h for the macros that wrap their bodies.
 */
#include "exec.bpf.c"
#include "process.bpf.c"
#include "cgroup.bpf.c"
#include "open.bpf.c"
#include "network.bpf.c"
#include "connect.bpf.c"
#include "path.bpf.c"
#include "dup.bpf.c"
#include "scalar.bpf.c"
#include "library.bpf.c"
#include "syscall.bpf.c"
#include "entry.bpf.c"
#include "io_uring.bpf.c"
#include "lossless.bpf.c"
#include "preemption_probe.bpf.c"
#include "dns.bpf.c"

char LICENSE[] SEC("license") = "Dual BSD/GPL";
