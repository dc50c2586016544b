#!/usr/bin/env bash
# The init system of a test node. cluster.sh starts it as PID 1 in new namespaces, and sets NODE,
# ADDRESS, CGROUP and STATE_DIR.
set -euo pipefail
readonly files=$STATE_DIR/$NODE

cgroup_mounts() { findmnt --raw --noheadings --types cgroup,cgroup2 --output TARGET,FSTYPE,FS-OPTIONS; }
has_only_cgroup_v2() { [ -e /sys/fs/cgroup/cgroup.controllers ]; }

delegate_controllers() {
  sed -E 's/\w+/+&/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control
}

enter_cgroup() {
  local hierarchy setting
  if has_only_cgroup_v2; then delegate_controllers; fi
  while read -r hierarchy _; do
    mkdir "$hierarchy/$CGROUP"
    # In cgroup v1, a new cpuset accepts no processes until it has CPUs and memory.
    for setting in cpuset.{cpus,mems}; do
      [ ! -e "$hierarchy/$setting" ] || cat "$hierarchy/$setting" >"$hierarchy/$CGROUP/$setting"
    done
    echo $$ >"$hierarchy/$CGROUP/cgroup.procs"
  done <<<"$(cgroup_mounts)"
}

# Makes the node's cgroup the root of each hierarchy.
remount_cgroups() {
  local hierarchy type options
  while read -r hierarchy type options; do
    umount "$hierarchy"
    mount --types "$type" --options "$options" cgroup "$hierarchy"
  done <<<"$(cgroup_mounts)"

  # In cgroup v2, only a cgroup without processes can delegate controllers.
  if has_only_cgroup_v2; then
    mkdir /sys/fs/cgroup/init
    echo $$ >/sys/fs/cgroup/init/cgroup.procs
    delegate_controllers
  fi
}

# The kubelet and pods write to these directories and sysctls. Mount over them to protect the host.
mount_filesystems() {
  local directory setting
  mkdir "$files"/{etc-work,var-lib}
  mount --types overlay overlay --options "lowerdir=/etc,upperdir=$files/etc,workdir=$files/etc-work" /etc
  mount --bind "$files/var-lib" /var/lib
  # Rules trust the kubelet only if it's in a system directory.
  mount --bind "$files/bin" /usr/local/bin
  # The volumes use tmpfs, because `cluster doctor` would warn about a disk that's shared with etcd.
  for directory in /run /var/log /var/lib/volumes; do
    mount --mkdir --types tmpfs --options mode=755 tmpfs $directory
  done
  mount --types bpf bpf /sys/fs/bpf

  for setting in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_max{keys,bytes}; do
    install --mode 644 "/proc/sys/$setting" /run
    mount --bind "/run/${setting##*/}" "/proc/sys/$setting"
  done
  mount --make-rshared /
}

start_services() {
  containerd >"$files/containerd.log" 2>&1 &
  until ctr --namespace k8s.io images import "$STATE_DIR/pause.tar"; do sleep 1; done
  kubelet --config /etc/kubernetes/kubelet.yaml --kubeconfig /etc/kubernetes/kubelet.conf \
    --node-ip "$ADDRESS" --housekeeping-interval 60s >"$files/kubelet.log" 2>&1 &
  kube-proxy --kubeconfig "$STATE_DIR/admin.conf" --proxy-mode iptables --bind-address "$ADDRESS" \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 \
    --conntrack-tcp-timeout-close-wait 0 >"$files/proxy.log" 2>&1 &
}

case $1 in
  boot)
    enter_cgroup
    exec unshare --cgroup "$0" run
    ;;
  run)
    hostname "$NODE"
    remount_cgroups
    mount_filesystems
    start_services
    wait
    ;;
esac
