/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/* Rate limiting. A limiter's state is one timestamp, which each event advances by an interval. */
#pragma once

#include "kernel.h"

/*
 * Returns true if the limit is exceeded. Otherwise, charges one interval. The check isn't atomic,
 * so two CPUs may both consume the last interval of a burst.
 */
static __always_inline bool exceeds_rate(u64 *used_until_ns, u64 interval_ns, u64 burst_ns)
{
	u64 now = bpf_ktime_get_boot_ns();

	if (*used_until_ns > now + burst_ns)
		return true;
	if (*used_until_ns < now)
		*used_until_ns = now + interval_ns;
	else
		__sync_fetch_and_add(used_until_ns, interval_ns);
	return false;
}

/* Like `exceeds_rate`, for a limit whose state is stored in a map under `key`. */
static __always_inline bool key_exceeds_rate(void *map, const void *key, u64 interval_ns,
					     u64 burst_ns)
{
	u64 *used_until_ns = bpf_map_lookup_elem(map, key), zero = 0;

	if (used_until_ns)
		return exceeds_rate(used_until_ns, interval_ns, burst_ns);
	bpf_map_update_elem(map, key, &zero, BPF_NOEXIST);
	return false;
}
