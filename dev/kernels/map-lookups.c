// Looks up a BPF map entry in a tight loop until killed. Real software such as Cilium makes these
// calls too. While this process is preempted inside a lookup, the kernel skips all perf event BPF
// programs on its CPU.
#include <err.h>
#include <linux/bpf.h>
#include <stdint.h>
#include <sys/syscall.h>
#include <unistd.h>

// A large value makes the process spend much of its time inside the lookup.
static char value[64 * 1024];

int main(void)
{
	uint32_t key = 0;
	static union bpf_attr create = {
		.map_type = BPF_MAP_TYPE_ARRAY,
		.key_size = sizeof(key),
		.value_size = sizeof(value),
		.max_entries = 1,
	};
	int map = syscall(SYS_bpf, BPF_MAP_CREATE, &create, sizeof(create));
	if (map < 0)
		err(1, "failed to create a map");

	static union bpf_attr lookup;
	lookup.map_fd = map;
	lookup.key = (uintptr_t)&key;
	lookup.value = (uintptr_t)value;
	while (syscall(SYS_bpf, BPF_MAP_LOOKUP_ELEM, &lookup, sizeof(lookup)) == 0)
		continue;
	err(1, "failed to look up an entry");
}
