# Checks that the cluster reports Linux nodes that have never had an agent. Sourced by test.sh.

readonly never_connected='Tiercel internal: agent never connected'
readonly offline_after_seconds=45

# Finding a node takes up to one `offline_after`, and its agent then has five to connect.
expect_never_connected() { wait_until $((7 * offline_after_seconds)) after_delay has_never_connected "$1"; }

has_never_connected() { # has_never_connected NODE
  ctl alerts list --rule "$never_connected" --output json |
    jq --slurp --exit-status --arg node "$1" 'any(.hostname == $node)'
}

are_unprotected_nodes_resolved() {
  ctl incidents list --status open --output json >incidents.json &&
    jq --slurp --exit-status --arg rule "$never_connected" 'all(.[].rules[]; .name != $rule)' incidents.json
}

test_rejected_agents() {
  step 'report the nodes if admission control rejects the agents'
  local node
  kubectl label namespace "$namespace" pod-security.kubernetes.io/enforce=baseline
  helm install tiercel deploy/helm/tiercel -n "$namespace" \
    --set aggregator.replicas=1 --set aggregator.config.agents.offline_after=${offline_after_seconds}s
  expect doctor_reports '0 of 2 hosts protected'
  for node in "${nodes[@]}"; do expect_never_connected "$node"; done

  kubectl label namespace "$namespace" --overwrite pod-security.kubernetes.io/enforce=privileged
  kubectl -n "$namespace" rollout restart daemonset/tiercel-agent
  expect doctor_reports '2 of 2 hosts protected'
  expect are_unprotected_nodes_resolved
}

test_unsupported_node() {
  step 'report a node with an unsupported architecture until it is deleted'
  kubectl create -f - <<<'{apiVersion: v1, kind: Node,
    metadata: {name: mainframe, labels: {kubernetes.io/os: linux, kubernetes.io/arch: s390x}}}'
  expect_never_connected mainframe
  list_contains agents mainframe
  doctor_reports '2 of 3 hosts protected'
  ! are_unprotected_nodes_resolved || exit 1

  kubectl delete node mainframe
  expect are_unprotected_nodes_resolved
  expect doctor_reports '2 of 2 hosts protected'
}

test_coverage() {
  local namespace=tiercel-coverage
  kubectl create namespace "$namespace"
  test_rejected_agents
  test_unsupported_node
  uninstall
}
