#!/bin/bash
# The VM's init process: mounts filesystems, runs one scenario and powers off.
export PATH=/usr/sbin:/usr/bin HOME=/root LC_ALL=C

mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
mkdir -p /dev/pts /dev/shm /results
ln -s /proc/self/fd /dev/fd
mount -t devpts devpts /dev/pts
mount -t tmpfs tmpfs /dev/shm
mount -t tmpfs tmpfs /run
mount -t securityfs securityfs /sys/kernel/security
mount -t tracefs tracefs /sys/kernel/tracing
mount -t bpf bpf /sys/fs/bpf
# The cgroups scenario mounts its own layout.
[ "$SCENARIO" = cgroups ] || mount -t cgroup2 cgroup2 /sys/fs/cgroup
busybox ip link set lo up

printf '\nguest: Linux %s booted in %s s\n' "$(uname -r)" "$(cut -d ' ' -f 1 /proc/uptime)"
bash -u -c 'source /guest/common.sh; source "/guest/scenarios/$SCENARIO.sh"; say finished'

tail -n 40 /results/*.log 2>/dev/null
busybox poweroff -f
