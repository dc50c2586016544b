# Steps that run inside a node of the `nested` scenario. Node names are hex digits, so that they can
# be used in container IDs.

node_id() { container_id "${1}001"; }
agent_id() { container_id "${1}002"; }
inner_id() { container_id "${1}003"; }

set_up_node() {
  busybox hostname "node-$NODE"
  busybox ip link set lo up
  mount -t tmpfs tmpfs /run
  mount -t tmpfs tmpfs /var/lib/tiercel
  umount /sys/fs/cgroup /sys/fs/bpf
  mount -t cgroup2 cgroup2 /sys/fs/cgroup
  mount -t bpf bpf /sys/fs/bpf
  mount_host_directories

  # Use the same cgroup names as systemd and containerd on a kind node.
  local pods=/kubelet.slice/kubelet-kubepods.slice
  pod_cgroup=/sys/fs/cgroup$pods/cri-containerd-$(agent_id "$NODE").scope
  mkdir -p /sys/fs/cgroup/init.scope "$pod_cgroup"
  echo 0 >/sys/fs/cgroup/init.scope/cgroup.procs
  inner=$(inner_id "$NODE")
  create_container "$inner" "$pods/cri-containerd-$inner.scope" cat /etc/shadow

  mkfifo "$results.attack"
  bash /guest/older-process.sh "$NODE" &
  older_pid=$!
}

attack_node() {
  expect_alert "$shadow_rule" host "bash /guest/older-process.sh $NODE"
  echo >"$results.attack"
  wait "$older_pid"

  expect_alert "$shadow_rule" "${inner:0:12}" 'cat /etc/shadow'
  run_container "$inner"
}

check_node() {
  stop_and_check_alerts
  check "the alert has the node-local PID $older_pid" \
    grep -q -F "command=bash /guest/older-process.sh $NODE pid=$older_pid " "$results.alerts"
}
