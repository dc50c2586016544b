# The part of test.sh that follows the tutorial for Kubernetes. Any alert that the tutorial does not
# announce fails the test, and so does any warning, also after all pods were restarted.

readonly announced='Shell in the shop|Tiercel internal: rules changed'

has_chat() { kubectl -n "$namespace" exec "$1" -- tiercelctl receiver list | grep '^chat .* ok '; }
is_in_chat() { grep -F '"receiver": "slack"' received.jsonl | grep -F "$1"; }

# The node is this machine. If that denies access to the root directory of its init even to root, the
# agent cannot ask its name service, and is right to report this component.
impossible_component=none
[ -r /proc/1/root/ ] || impossible_component=name_service

is_agent_healthy() {
  ctl agents list --output json | jq --exit-status --slurp --arg impossible $impossible_component \
    'length == 1 and all(.state == "connected" and all(.components[]; .state == "ok" or .name == $impossible))'
}

check_quiet() {
  expect is_agent_healthy
  expect ctl cluster doctor
  ctl alerts list --output json --limit 1000 | jq --raw-output '"\(.rule): \(.output)"' >alerts
  grep -q 'Shell in the shop' alerts
  ! grep -vE "^($announced):|Agent node-1, $impossible_component: " alerts || {
    echo 'these alerts are unexpected' >&2
    exit 1
  }
}

test_tutorial() {
  local namespace=tiercel
  step 'install the chart, add the chat and a rule, and raise an alert'
  touch received.jsonl
  serve python3 "$root/dev/lab/server.py" received.jsonl /dev/null
  local chat_server=$!
  follow kubernetes 'helm install tiercel'
  follow kubernetes 'get pods'
  follow kubernetes 'reset-password' | sed 's/#link=.*/#link=SECRET/'

  echo "http://$node/slack" >slack-url
  follow kubernetes 'customRules:'
  follow kubernetes 'reset-then-reuse-values'
  expect lists rules 'Shell in the shop'
  for number in 1 2 3; do expect has_chat "tiercel-aggregator-$number"; done
  follow kubernetes 'receiver test'

  # This cluster cannot pull an image, but that of the agent has BusyBox too.
  follow kubernetes 'create namespace shop'
  expect kubectl -n shop get serviceaccount default
  follow kubernetes 'run intruder' "s|--image=busybox|--image=$(agent_image)|"
  expect is_in_chat 'Shell in the shop'
  follow kubernetes 'alerts list'
  check_quiet

  step 'restart all pods'
  replace_pods --selector app.kubernetes.io/instance=tiercel
  # The cluster reports a missing agent or a degraded component only after a minute.
  expect ctl cluster wait
  sleep 75
  check_quiet

  # A later test needs the port of the chat for Traefik.
  kill "$chat_server"
  kubectl delete namespace shop --wait=false
  uninstall
}
