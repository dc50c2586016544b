# Checks that the agent identifies containers under each cgroup layout: v1, hybrid and v2.

mount_v1_controllers() {
  local controller
  mount -t tmpfs tmpfs /sys/fs/cgroup
  for controller in cpu,cpuacct memory devices freezer pids; do
    mkdir "/sys/fs/cgroup/$controller"
    mount -t cgroup -o "$controller" cgroup "/sys/fs/cgroup/$controller"
  done
}

# Runs a container that reads the shadow file and prints its cgroups, which must match the pattern.
attack_in_container() { # attack_in_container ID PATTERN
  expect_alert "$shadow_rule" "${1:0:12}" 'cat /etc/shadow /proc/self/cgroup'
  run_container "$1"
  check "the container is in cgroup $2" grep -q -x "$2" "/containers/$1/output"
}

case $VARIANT in
  v1) mount_v1_controllers ;;
  hybrid)
    mount_v1_controllers
    mkdir /sys/fs/cgroup/unified
    mount -t cgroup2 cgroup2 /sys/fs/cgroup/unified
    ;;
  v2) mount -t cgroup2 cgroup2 /sys/fs/cgroup ;;
  *) abort "unknown cgroup layout '$VARIANT'" ;;
esac

first=$(container_id c001)
second=$(container_id c002)
for id in "$first" "$second"; do create_container "$id" "/docker/$id" cat /etc/shadow /proc/self/cgroup; done
mount_host_directories
# Exercise the BPF code path for scoped capture, using a scope that covers every process.
[ "$VARIANT" != v2 ] || export TIERCEL_AGENT__CAPTURE__SCOPE__CGROUP=/sys/fs/cgroup
start_agent

if [ "$VARIANT" = v1 ]; then
  attack_in_container "$first" "[0-9]*:memory:/docker/$first"
else
  attack_in_container "$first" "0::/docker/$first"
fi

# Older runtimes move a container only in the v1 hierarchies, leaving it in the runtime's cgroup in
# the unified hierarchy. Unmounting the unified hierarchy makes runc do the same. The agent is
# unaffected because it has its own mount namespace.
if [ "$VARIANT" = hybrid ]; then
  service=/system.slice/containerd.service
  mkdir -p "/sys/fs/cgroup/unified$service"
  echo 0 >"/sys/fs/cgroup/unified$service/cgroup.procs"
  umount /sys/fs/cgroup/unified
  attack_in_container "$second" "0::$service"
fi

expect_alert "$shadow_rule" host 'cat /etc/shadow'
cat /etc/shadow >/dev/null

stop_and_check_alerts
