# Tests response actions with the Helm chart. Sourced by test.sh.

# file_size POD FILE: prints the size of a file in the pod's /tmp. Reads the file from the node,
# because exec doesn't work in a paused container.
file_size() {
  local pid
  pid=$(pgrep --oldest --full "name-of-pod $1\$")
  stat --format %s "/proc/$pid/root/tmp/$2"
}

is_growing() { # is_growing POD FILE
  local before
  before=$(file_size "$@") && sleep 3 && [ "$(file_size "$@")" != "$before" ]
}

is_stalled() { sleep 2 && ! is_growing "$@"; }

# start_victim POD NODE SCRIPT: starts a pod in the $victims namespace
start_victim() {
  kubectl -n "$victims" run "$1" --image "$(agent_image)" --restart Never "$(placed_on "$2")" \
    --command -- sh -c "$3" name-of-pod "$1"
  kubectl -n "$victims" wait --for condition=Ready "pod/$1" --timeout 3m
}

victim_incident() {
  ctl incidents list --condition "k8s.ns.name = $victims" --output json |
    jq --slurp --exit-status --raw-output '.[0].id'
}

# respond ACTION: applies ACTION to the `shop` container
respond() {
  ctl incidents respond "$incident" "$1" --target container --reason 'a test'
}

# Kills the named processes in the agent pod on the `shop` pod's node.
kill_in_agent() { # kill_in_agent NAME...
  local id name
  id=$(container_id "$namespace" "$(agent_pod node-1)")
  for name in "$@"; do container_pids "$id" "$name"; done | xargs kill -KILL
}

test_response() {
  step 'isolate, pause and kill a pod'
  local namespace=tiercel-response victims=tiercel-victims incident address
  local actions='{collect,isolate,pause,kill}' tick='while sleep 0.2; do echo; done'
  helm install tiercel deploy/helm/tiercel -n "$namespace" --create-namespace --wait \
    --set aggregator.replicas=1 --set response.enabled=true \
    --set agent.config.response.mode=enforce --set agent.config.response.duration=30s \
    --set "agent.config.response.actions=$actions" --set "agent.config.response.manual=$actions"
  kubectl create namespace "$victims"
  expect kubectl -n "$victims" get serviceaccount default

  start_victim peer node-2 "sleep 999 | nc -l -p 7 >/tmp/received & $tick >/tmp/runs; true"
  address=$(kubectl -n "$victims" get pod peer -o 'jsonpath={.status.podIP}')
  start_victim shop node-1 "$tick | nc $address 7 & echo >/etc/shadow; cat /etc/shadow; $tick >/tmp/runs; true"
  expect is_growing peer received
  expect victim_incident
  incident=$(victim_incident)

  respond isolate | grep "^isolated pod $victims/shop"
  is_stalled peer received
  is_growing shop runs
  expect is_growing peer received

  # The second request extends the first.
  respond isolate
  respond isolate | grep "replacement pod isn't covered"
  is_stalled peer received
  kill_in_agent tiercel-respond
  expect is_growing peer received
  kubectl -n "$namespace" rollout restart daemonset/tiercel-agent
  kubectl -n "$namespace" rollout status daemonset/tiercel-agent --timeout 3m

  expect respond pause
  is_stalled shop runs
  kill_in_agent tiercel-agent tiercel-respond
  expect is_growing shop runs

  expect respond kill
  kubectl -n "$victims" wait pod/shop --for 'jsonpath={.status.phase}=Failed' --timeout 2m
  is_growing peer runs
  ctl incidents show "$incident" | grep 'requested by'

  kubectl delete namespace "$victims" --wait=false
  uninstall
}
