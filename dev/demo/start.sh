#!/usr/bin/env bash
# Starts an aggregator, an agent and a small service, attacks the service, and shows the incident.
# Without root or BPF, or if TIERCEL_DEMO_REPLAY is set, the agent replays a recording instead.
set -euo pipefail
# The log has a login link.
umask 077
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
source "$root/dev/demo/shop.sh"

free_port() { # free_port PORT: prints the first free loopback port, starting at PORT
  local port=$1
  while (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do port=$((port + 1)); done
  echo "$port"
}

create_certificates() {
  "$bin/tiercel-certs" init --dir "$demo/certs" --trust-domain demo
  "$bin/tiercel-certs" issue aggregator one --dir "$demo/certs"
  "$bin/tiercel-certs" issue agent "$(uname -n)" --dir "$demo/certs"
  "$bin/tiercel-certs" issue client operator --role admin --dir "$demo/certs"
  cat >"$demo/env" <<SH
export TIERCEL_SERVER=https://localhost:$api_port TIERCEL_CA=${demo@Q}/certs/ca.pem PATH=${bin@Q}:\$PATH
export TIERCEL_CERT=${demo@Q}/certs/client-operator.pem TIERCEL_KEY=${demo@Q}/certs/client-operator.key
SH
}

start_aggregator() {
  cat >"$demo/aggregator.yaml" <<YAML
member: {id: 1, name: one}
data_dir: $demo/data
directories: {outputs: [$demo/notifications]}
listen: {ingest: 127.0.0.1:$ingest_port, raft: 127.0.0.1:$raft_port, http_input: 127.0.0.1:$input_port, api: 127.0.0.1:$api_port}
tls: {ca_file: $demo/certs/ca.pem, cert_file: $demo/certs/aggregator-one.pem, key_file: $demo/certs/aggregator-one.key}
cluster:
  bootstrap: true
  members: [{id: 1, raft: "127.0.0.1:$raft_port", ingest: "127.0.0.1:$ingest_port"}]
  heartbeat_interval: 100ms
  election_timeout: {min: 300ms, max: 600ms}
  config_file: $demo/shared.yaml
YAML
  cat >"$demo/shared.yaml" <<YAML
http_input: {allow_unauthenticated: true}    # for tiercel-loadtest
route: {receiver: pager}
receivers: [{name: pager, mode: notify, file: {path: $demo/notifications/pager.jsonl}}]
YAML
  start_daemon "$demo/aggregator" "$bin/tiercel-aggregator" run --config "$demo/aggregator.yaml"
  wait_until 60 curl -sf --noproxy '*' "http://127.0.0.1:$input_port/readyz" ||
    fail "the aggregator is not ready after 60 s: $(tail -n 5 "$demo/aggregator.log")"
}

can_capture() {
  [ -z "${TIERCEL_DEMO_REPLAY:-}" ] && { [ "$(id -u)" -eq 0 ] || command -v sudo >/dev/null; }
}

ctl() { (source "$demo/env" && no_proxy='*' tiercelctl "$@"); }
expect() { wait_until 60 "$@" || fail "timed out waiting for: $*; see the logs in $demo and $live"; }

incident_id() { ctl incidents list --output json | jq -ers 'first(.[] | select(.origin.kind == "service")).id'; }

has_run() { # has_run COMMAND
  ctl incidents show "$(incident_id)" --output json | jq -e --arg command "$1" 'any(.activity.commands[]; .command == $command)'
}

has_last_alert() { ctl incidents list --output json | grep 'Downloaded code run by a network service'; }

login_link() { grep -om 1 'https://[^ "]*login#link=[^ "]*' "$demo/aggregator.log"; }

show_incident() {
  local id link
  id=$(incident_id) link=$(login_link)
  ctl incidents show "$id" --output json | jq -r '.summary, "",
    (.activity.commands[] | select(.parent == null) | "  $ " + (.command | ltrimstr("sh -c ")))' | fold -s -w 120

  cat <<TEXT

$1
  ${link%%/login#*}/incidents/$id#${link#*#}

Your browser will warn about the demo's own certificate. The link works once, and lets you choose a password.
For the command line, run \`source .demo/env\` and \`tiercelctl incidents show $id\`.
To stop the demo and remove its files, run \`make demo-stop\`.
TEXT
}

[ -x "$bin/tiercel-agent" ] || fail "no binaries in $bin; run 'make demo'"
stop_own_processes
trap 'echo "demo: run \`make demo-stop\` to clean up" >&2' EXIT
mkdir -p "$demo/notifications"
ingest_port=$(free_port 5050) raft_port=$(free_port $((ingest_port + 1)))
input_port=$(free_port 2801) api_port=$(free_port $((input_port + 1)))
status_port=$(free_port 8765) shop_port=$(free_port 8080)
create_certificates >/dev/null
start_aggregator

if can_capture && run_live start "$shop_port" "$ingest_port" "$status_port"; then
  attack_shop "$shop_port"
  expect has_run 'sleep 3600'
  heading="Tiercel captured a harmless intrusion into the demo's own web service:"
  invitation='The implant is still running, and exits by itself in an hour. Open the incident to kill it:'
else
  start_agent "$demo" "$ingest_port" "$status_port" <<<"capture: {source: recording, recording: $root/dev/demo/intrusion.tcap}"
  heading='Tiercel could not capture live, which needs sudo and BPF. It replayed a recording of a harmless intrusion:'
  invitation='A recording leaves nothing to kill. Open the incident:'
fi

expect has_last_alert
expect login_link
printf '\n%s\n\n' "$heading"
show_incident "$invitation"
trap - EXIT
