/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Cgroup creation and removal. Runtimes create a container's cgroup before starting its first
 * process, so user space can prefetch the container's metadata.
 */
#include "ring_buffer.h"

static __always_inline int record_cgroup(u64 *ctx, u32 created)
{
	struct scratch *scratch = get_scratch();
	struct cgroup_record *record;
	struct cgroup *cgroup = NULL;
	struct kernfs_node *node;

	if (!scratch || !in_scope())
		return 0;

	/*
	 * The tracepoint arguments are (cgroup, path). Ignore the path: it's relative to the
	 * hierarchy root, which may not be the real root.
	 */
	bpf_probe_read_kernel(&cgroup, sizeof(cgroup), &ctx[0]);
	node = BPF_CORE_READ(cgroup, kn);

	record = START_RECORD(cgroup_record, scratch);
	fill_header(&record->header, RECORD_CGROUP, CLASS_NORMAL, 0, 0);
	record->id = BPF_CORE_READ(node, id);
	record->created = created;
	record->path = to_span(append_cgroup((u64)cgroup));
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
