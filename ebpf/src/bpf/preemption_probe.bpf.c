/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Gives the kernel an opportunity to preempt a tracepoint program. See preemption.rs. */
#ifdef DIRECT_READS

#define SPINNING_THREAD "tiercel-spin"
#define SPIN_NS 30000000ULL
#define BPF_MAX_LOOPS (1 << 23)

static long is_past_deadline(u64 iteration, u64 *deadline_ns)
{
	return bpf_ktime_get_ns() >= *deadline_ns;
}

SEC("tp_btf/sys_exit")
int spin(void *ctx)
{
	char name[16] = {};
	u64 deadline_ns;

	if (current_pid() != config_own_pid)
		return 0;
	bpf_get_current_comm(name, sizeof(name));
	if (__builtin_memcmp(name, SPINNING_THREAD, sizeof(SPINNING_THREAD)))
		return 0;

	deadline_ns = bpf_ktime_get_ns() + SPIN_NS;
	bpf_loop(BPF_MAX_LOOPS, is_past_deadline, &deadline_ns, 0);
	return 0;
}

#endif
