# Tests how agents prove their node identity. Sourced by test.sh.
#
# node-3 and node-4 are just API objects, and their agents run in the `stand-in` pod.

in_stand_in() { kubectl -n "$namespace" exec stand-in -- sh -ec "$1"; }

# Writes stdin to a file in the pod. The content is passed as an argument, because piping it to
# `kubectl exec -i` sometimes produces an empty file.
write_to_stand_in() {
  kubectl -n "$namespace" exec stand-in -- sh -ec 'echo "$1" >"$2"' sh "$(cat)" "$1"
}

# create_node NODE: creates a node with two pods that never start, agent-NODE and unrelated-NODE
create_node() {
  local pod account
  kubectl create -f - <<<"{apiVersion: v1, kind: Node, metadata: {name: $1}}"
  while read -r pod account; do
    kubectl -n "$namespace" create -f - <<<"{apiVersion: v1, kind: Pod, metadata: {name: $pod-$1},
      spec: {nodeName: $1, serviceAccountName: $account, tolerations: [{operator: Exists}],
      containers: [{name: none, image: none}]}}"
  done <<'END'
agent tiercel-agent
unrelated default
END
}

delete_node() {
  kubectl -n "$namespace" delete pod {agent,unrelated}-"$1" --force
  kubectl delete node "$1"
}

# pod_token POD ACCOUNT AUDIENCE: prints a pod-bound token like the ones the kubelet requests
pod_token() {
  kubectl -n "$namespace" create token "$2" --audience "$3" \
    --bound-object-kind Pod --bound-object-name "$1"
}
agent_token() { pod_token "agent-$1" tiercel-agent tiercel; }

# token=TOKEN join_as NAME: requests a certificate as a new agent. The token is passed in a variable
# because a failing step prints its arguments.
join_as() {
  local files=/tmp/$1 server=tiercel.$namespace.svc:2802
  in_stand_in "rm -rf $files; mkdir $files; echo '$token' >$files/token"
  write_to_stand_in "$files/agent.yaml" <<END
node: {name: $1}
capture: {source: none}
kubernetes_audit: {webhook: {listen: "127.0.0.1:9765"}}
uplink:
  aggregators: ["tiercel-aggregator-1.tiercel-aggregator:5050"]
  join: {server: "$server", token_file: $files/token}
  tls: {ca_file: /tmp/ca.crt, cert_file: $files/agent.pem, key_file: $files/agent.pem}
  spool: {directory: $files/spool}
END
  in_stand_in "tiercel-agent run --config $files/agent.yaml & sleep 5; kill \$!; wait
    test -e $files/agent.pem"
}

is_connected() { ctl agents list --state connected | grep -w "$1"; }
is_disconnected() { ctl agents list >agents.txt && ! grep -w "$1" agents.txt | grep -w connected; }

start_agent() {
  in_stand_in "tiercel-agent run --config /tmp/$1/agent.yaml >/tmp/log 2>&1 & echo \$! >/tmp/pid"
  expect is_connected "$1"
}
kill_agent() { in_stand_in 'kill -KILL $(cat /tmp/pid)'; }

# has_critical_incidents NODE COUNT
has_critical_incidents() {
  ctl incidents list --status open --output json |
    jq --slurp --exit-status --arg node "$1" --argjson count "$2" \
      'map(select((.name | contains($node)) and (.priority | ascii_downcase) == "critical")) | length == $count'
}

test_impersonation() {
  step 'issue certificates only to agent pods, and only for their own node name'
  local real_node_token reason="does not belong to an agent pod on node"
  real_node_token=$(kubectl -n "$namespace" exec "$(agent_pod node-1)" -- \
    sh -c 'cat /etc/tiercel/identity/token')

  token=$real_node_token expect_failure "$reason node-3" join_as node-3
  token=$(agent_token node-3) expect_failure "$reason node-1" join_as node-1
  token=$(agent_token node-3) expect_failure "$reason node-3.x" join_as node-3.x
  token=$(pod_token unrelated-node-3 default tiercel) expect_failure "$reason node-3" join_as node-3
  token=$(pod_token agent-node-3 tiercel-agent https://kubernetes.default.svc) \
    expect_failure "$reason node-3" join_as node-3
  token=$(agent_token node-3) join_as node-3
}

test_removed_node() {
  step 'page when an agent is killed, and close the incident when its node is removed'
  start_agent node-3
  kill_agent
  expect has_critical_incidents node-3 1

  delete_node node-3
  expect has_critical_incidents node-3 0
}

test_revoked_node() {
  step 'reject a revoked node, even with a new token, until it is reprovisioned'
  token=$(agent_token node-4) join_as node-4
  start_agent node-4

  # The running agent automatically tries to rejoin.
  compromised=node-4 run_docs chart 'revoke agent'
  expect in_stand_in "grep 'node may predate the revocation' /tmp/log"
  expect is_disconnected node-4
  kill_agent
  token=$(agent_token node-4) expect_failure 'agent node-4 was revoked' join_as node-4

  delete_node node-4
  create_node node-4
  token=$(agent_token node-4) expect join_as node-4
  delete_node node-4
}

test_identity() {
  local namespace=tiercel-identity
  helm install tiercel deploy/helm/tiercel -n "$namespace" --create-namespace --wait
  expect is_connected node-1

  start_shell_pod "$namespace" stand-in
  kubectl -n "$namespace" get secret tiercel-agent -o 'jsonpath={.data.ca\.crt}' | base64 -d |
    write_to_stand_in /tmp/ca.crt
  create_node node-3
  create_node node-4

  test_impersonation
  test_removed_node
  test_revoked_node
  uninstall
}
