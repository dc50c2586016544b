# Runs the Kubernetes tutorial. Fails on any warning, or any alert that the tutorial doesn't
# mention, both before and after restarting all pods. Sourced by test.sh.

readonly expected_rules='Shell in the shop|Tiercel internal: (rules changed|receiver removed)'

is_chat_healthy() { kubectl -n "$namespace" exec "$1" -- tiercelctl receiver list | grep '^chat .* ok '; }
is_in_chat() { grep -F '"receiver": "slack"' received.jsonl | grep -F "$1"; }

are_agents_healthy() {
  ctl agents list --output json | jq --exit-status --slurp \
    'length == 2 and all(.state == "connected" and all(.components[]; .state == "ok"))'
}

check_quiet() {
  expect are_agents_healthy
  expect ctl cluster doctor
  ctl alerts list --output json --limit 1000 | jq --raw-output '"\(.rule): \(.output)"' >alerts
  grep -q '^Shell in the shop:' alerts
  [ "$(grep -c '^Tiercel internal: receiver removed' alerts)" = 1 ]
  ! grep -vE "^($expected_rules):" alerts || {
    echo 'found unexpected alerts (listed above)' >&2
    exit 1
  }
}

test_tutorial() {
  local namespace=tiercel
  step 'install the chart, add a chat receiver and a rule, and trigger an alert'
  touch received.jsonl
  serve python3 "$root/dev/lab/server.py" received.jsonl /dev/null
  local chat_server=$!
  run_docs kubernetes 'helm install tiercel'
  run_docs kubernetes 'get pods'
  run_docs kubernetes 'reset-password' | sed 's/#link=.*/#link=SECRET/'

  echo "http://$control_plane/slack" >slack-url
  run_docs kubernetes 'customRules:'
  run_docs kubernetes 'reset-then-reuse-values'
  expect list_contains rules 'Shell in the shop'
  for number in 1 2 3; do expect is_chat_healthy "tiercel-aggregator-$number"; done
  run_docs kubernetes 'receiver test'

  # This cluster can't pull images, so use the agent image instead of `busybox`. It also contains
  # BusyBox.
  run_docs kubernetes 'create namespace shop'
  expect kubectl -n shop get serviceaccount default
  run_docs kubernetes 'run intruder' "s|--image=busybox|--image=$(agent_image)|"
  # The `rules changed` alert names the rule too, but not the pod.
  expect is_in_chat intruder
  run_docs kubernetes 'alerts list'
  check_quiet

  step 'restart all pods'
  replace_pods --selector app.kubernetes.io/instance=tiercel
  expect ctl cluster wait
  # The cluster takes a minute to report a missing agent or a degraded component.
  sleep 75
  check_quiet

  # Free the chat server's port, which a later test needs for Traefik.
  kill "$chat_server"
  kubectl delete namespace shop --wait=false
  uninstall
}
