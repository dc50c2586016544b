/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * All programs that capture events, in one object with one set of maps.
 *
 * Start reading at `record_call` in syscall.bpf.c. It looks up the plan of a finished system call,
 * and calls the handler that the plan names. The handler builds a record (records.h) in the scratch
 * buffer of its CPU (maps.h), and `emit` (ring_buffer.h) writes the record to a ring buffer.
 *
 * Most hooks have two programs: `on_*` for a tracepoint with BTF, and `raw_*` for a raw tracepoint.
 * preemption.h explains the macros around their bodies.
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
#include "syscall.bpf.c"
#include "entry.bpf.c"
#include "io_uring.bpf.c"
#include "dns.bpf.c"

char LICENSE[] SEC("license") = "Dual BSD/GPL";
