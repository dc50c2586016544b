# Tests response with the chart. It is sourced by test.sh.

# ticks POD FILE: prints the size of a file that grows while something in the pod works. The node
# reads it, because nothing can be executed in a paused container.
ticks() {
  local pid
  pid=$(pgrep --oldest --full "name-of-pod $1\$")
  stat --format %s "/proc/$pid/root/tmp/$2"
}

grows() { # grows POD FILE
  local before
  before=$(ticks "$@") && sleep 3 && [ "$(ticks "$@")" != "$before" ]
}

stays() { sleep 2 && ! grows "$@"; }

# start_script POD SCRIPT: starts a pod in the namespace of the victims
start_script() {
  kubectl -n "$victims" run "$1" --image "$(agent_image)" --restart Never --command -- \
    sh -c "$2" name-of-pod "$1"
  kubectl -n "$victims" wait --for condition=Ready "pod/$1" --timeout 3m
}

incident_of_victims() {
  ctl incidents list --condition "k8s.ns.name = $victims" --output json |
    jq --slurp --exit-status --raw-output '.[0].id'
}

# respond ACTION: acts on the container of the shop
respond() {
  ctl incidents respond "$incident" "$1" --target container --reason 'a test' \
    --pid "$(pgrep --oldest --full 'name-of-pod shop$')"
}

# Kills processes of the agent's pod, whose PIDs are those of the node.
kill_in_agent() { # kill_in_agent NAME...
  local pod name
  pod=$(kubectl -n "$namespace" get pods --selector app.kubernetes.io/component=agent \
    -o 'jsonpath={..containerStatuses[0].containerID}')
  for name in "$@"; do
    for pid in $(pgrep --exact "$name"); do
      if grep -q "${pod##*/}" "/proc/$pid/cgroup"; then echo "$pid"; fi
    done
  done | xargs kill -KILL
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

  start_script peer "sleep 999 | nc -l -p 7 >/tmp/received & $tick >/tmp/runs; true"
  address=$(kubectl -n "$victims" get pod peer -o 'jsonpath={.status.podIP}')
  start_script shop "$tick | nc $address 7 & echo >/etc/shadow; cat /etc/shadow; $tick >/tmp/runs; true"
  expect grows peer received
  expect incident_of_victims
  incident=$(incident_of_victims)

  respond isolate | grep "^isolated pod $victims/shop"
  stays peer received
  grows shop runs
  expect grows peer received

  respond isolate
  stays peer received
  kill_in_agent tiercel-respond
  expect grows peer received
  kubectl -n "$namespace" rollout restart daemonset/tiercel-agent
  kubectl -n "$namespace" rollout status daemonset/tiercel-agent --timeout 3m

  expect respond pause
  stays shop runs
  kill_in_agent tiercel-agent tiercel-respond
  expect grows shop runs

  expect respond kill
  kubectl -n "$victims" wait pod/shop --for 'jsonpath={.status.phase}=Failed' --timeout 2m
  grows peer runs
  ctl incidents show "$incident" | grep 'asked by'

  kubectl delete namespace "$victims" --wait=false
  uninstall
}
