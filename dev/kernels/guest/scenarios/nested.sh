# Two containerized nodes, as in kind, share a kernel with their host, and all three run an agent.
# Each node must report only its own attacks, and the agents must not alert on each other.

source /guest/node-steps.sh
readonly nodes=(a b)

start_node() { # start_node NAME
  local cgroup
  cgroup=/sys/fs/cgroup/system.slice/docker-$(node_id "$1").scope
  mkdir -p "$cgroup"
  mkfifo "/results/$1".{steps,done}

  (
    echo 0 >"$cgroup/cgroup.procs"
    NODE=$1 exec unshare --fork --pid --mount-proc --net --uts --ipc --cgroup bash -u /guest/node.sh
  ) &
}

# Runs a function from node-steps.sh on each node in turn.
on_nodes() { # on_nodes STEP
  local node
  for node in "${nodes[@]}"; do
    echo "$1" >"/results/$node.steps"
    read -r -t 900 <>"/results/$node.done" || abort "node $node completes $1"
  done
}

# Set up the nodes before starting the host's agent, which would alert on their mounts.
for node in "${nodes[@]}"; do start_node "$node"; done
on_nodes set_up_node
mount_host_directories

start_agent
on_nodes start_agent

sleep "$QUIET_SECONDS"
for name in host "${nodes[@]}"; do
  count=$(wc -l <"/results/$name.alerts")
  check "the agent on $name is quiet for $QUIET_SECONDS s (alerts: $count)" test "$count" -eq 0
done

expect_alert "$shadow_rule" host 'cat /etc/shadow'
cat /etc/shadow >/dev/null
on_nodes attack_node

# The host sees the nodes as containers, so it reports their attacks too.
for node in "${nodes[@]}"; do
  outer=$(node_id "$node")
  inner=$(inner_id "$node")
  expect_alert "$shadow_rule" "${outer:0:12}" "bash /guest/older-process.sh $node"
  expect_alert "$shadow_rule" "${inner:0:12}" 'cat /etc/shadow'
  # runc mounts the inner container's filesystems from inside the node.
  allow_alert 'File system mounted in a container' "${outer:0:12}" 'exe init'
done

# Stop the host's agent first, or it would report the signals sent to the other agents.
stop_and_check_alerts
on_nodes check_node
