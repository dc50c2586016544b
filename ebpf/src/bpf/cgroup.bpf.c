/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Creation and removal of cgroups. Runtimes create the cgroup of a container before they start its
 * first process, so user space can request the metadata of the container early.
 */
#include "ring_buffer.h"

/* `made` is 1 if the cgroup was created, and 0 if it was removed. */
static __always_inline int record_cgroup(u64 *ctx, u32 made)
{
	struct scratch *scratch = scratch_of_cpu();
	struct cgroup_record *record;
	struct cgroup *cgroup = NULL;
	struct kernfs_node *directory;

	if (!scratch || !in_scope())
		return 0;

	/*
	 * Arguments are (cgroup, path). The path is not used: it is relative to the root of the
	 * hierarchy, which may be below the real root.
	 */
	bpf_probe_read_kernel(&cgroup, sizeof(cgroup), &ctx[0]);
	directory = BPF_CORE_READ(cgroup, kn);

	record = START_RECORD(cgroup_record, scratch);
	fill_header(&record->header, RECORD_CGROUP, CLASS_NORMAL, 0, 0);
	record->id = BPF_CORE_READ(directory, id);
	record->made = made;
	record->path = span_of(append_cgroup((u64)cgroup));
	emit(sizeof(*record), CLASS_NORMAL);
	return 0;
}

SEC("tp_btf/cgroup_mkdir")
int BPF_PROG(on_cgroup_mkdir)
{
	WITHOUT_PREEMPTION(record_cgroup(ctx, 1));
	return 0;
}

SEC("raw_tp/cgroup_mkdir")
int raw_cgroup_mkdir(u64 *ctx)
{
	WITHOUT_PREEMPTION(record_cgroup(ctx, 1));
	return 0;
}

SEC("tp_btf/cgroup_rmdir")
int BPF_PROG(on_cgroup_rmdir)
{
	WITHOUT_PREEMPTION(record_cgroup(ctx, 0));
	return 0;
}

SEC("raw_tp/cgroup_rmdir")
int raw_cgroup_rmdir(u64 *ctx)
{
	WITHOUT_PREEMPTION(record_cgroup(ctx, 0));
	return 0;
}
