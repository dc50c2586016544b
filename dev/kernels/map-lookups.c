// Looks up an entry of a BPF map without pause, until a signal ends it. Programs such as Cilium
// make these calls too. While this process is preempted within one, the kernel skips all BPF
// programs on perf events on its CPU.
#include <err.h>
#include <linux/bpf.h>
#include <stdint.h>
#include <sys/syscall.h>
#include <unistd.h>

// Copying a large value keeps the process within the lookup for much of its time.
static char value[64 * 1024];

int main(void)
{
	uint32_t key = 0;
	static union bpf_attr creation = {
		.map_type = BPF_MAP_TYPE_ARRAY,
		.key_size = sizeof(key),
		.value_size = sizeof(value),
		.max_entries = 1,
	};
	int map = syscall(SYS_bpf, BPF_MAP_CREATE, &creation, sizeof(creation));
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
