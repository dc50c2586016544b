#!/usr/bin/env bash
# Starts one aggregator and one agent, triggers alerts, and shows their incident. Fails if a result
# is not as it says.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

free_port() { # free_port PORT: prints this loopback port, or the next free one
  local port=$1
  while (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do port=$((port + 1)); done
  echo "$port"
}

api() {
  curl -sS --fail --cacert "$demo/certs/ca.pem" --cert "$demo/certs/client-operator.pem" \
    --key "$demo/certs/client-operator.key" "https://localhost:$api_port$1"
}

prepare() {
  [ -x "$bin/tiercel-agent" ] || fail "no programs in $bin; run 'make demo'"
  mkdir -p "$demo"/{run,log,certs,data,spool}
  stop_all # and delete all state except certificates, so that the alert is not a duplicate
  rm -rf "$demo"/{log,data,spool}/*
  ingest_port=$(free_port 5050) raft_port=$(free_port 5051) input_port=$(free_port 2801)
  api_port=$(free_port 2802) status_port=$(free_port 8765) download_port=$(free_port 8080)
}

create_certificates() {
  [ -e "$demo/certs/ca.pem" ] ||
    "$bin/tiercel-certs" init --dir "$demo/certs" --trust-domain demo >/dev/null
  local peer
  for peer in "aggregator one" "agent $(uname -n)" "client operator"; do
    # shellcheck disable=SC2086 # two words: role and name
    set -- $peer
    local role=()
    [ "$1" != client ] || role=(--role analyst)
    [ -e "$demo/certs/$1-$2.pem" ] ||
      "$bin/tiercel-certs" issue "$1" "$2" "${role[@]}" --dir "$demo/certs" >/dev/null
  done
  agent_certificate=$demo/certs/agent-$(uname -n)
}

start_aggregator() {
  cat >"$demo/aggregator.yaml" <<YAML
member: {id: 1, name: one}
data_dir: $demo/data
listen: {ingest: 127.0.0.1:$ingest_port, raft: 127.0.0.1:$raft_port, http_input: 127.0.0.1:$input_port, api: 127.0.0.1:$api_port}
tls: {ca_file: $demo/certs/ca.pem, cert_file: $demo/certs/aggregator-one.pem, key_file: $demo/certs/aggregator-one.key}
cluster:
  bootstrap: true
  members: [{id: 1, raft: "127.0.0.1:$raft_port", ingest: "127.0.0.1:$ingest_port"}]
  heartbeat_interval: 100ms
  election_timeout: {min: 300ms, max: 600ms}
route: {receiver: pager}
receivers: [{name: pager, mode: notify, file: {path: $demo/log/notifications.jsonl}}]
YAML
  "$bin/tiercel-aggregator" run --config "$demo/aggregator.yaml" >"$demo/log/aggregator.log" 2>&1 &
  save_pid aggregator $!
  wait_until 30 curl -sf "http://127.0.0.1:$input_port/readyz" ||
    fail "aggregator is not ready after 30 s: $(tail -n 5 "$demo/log/aggregator.log")"
  say "Started an aggregator."
}

# Limits the agent to the cgroup of the demo or, without cgroup version 2, to the descendants of
# this script.
choose_scope() {
  local mount
  mount=$(cgroup2)
  if [ -n "$mount" ] && mkdir -p "$mount/$cgroup_name" 2>/dev/null; then
    scope_cgroup=$mount/$cgroup_name
    scope="cgroup: $scope_cgroup"
  else
    scope_cgroup=
    scope="process_tree: $$"
  fi
}

start_agent() {
  choose_scope
  local capture="source: kernel"
  if [ -n "${TIERCEL_DEMO_REPLAY:-}" ] || ! "$bin/tiercel-agent" doctor >"$demo/log/doctor.log" 2>&1; then
    say "The agent replays a recorded attack. To watch a live one, it needs root and a kernel with BTF."
    [ -n "${TIERCEL_DEMO_REPLAY:-}" ] || say "$demo/log/doctor.log says what is missing."
    capture="source: recording"$'\n'"  recording: $root/dev/demo/demo.tcap"
    scope=
  fi
  cat >"$demo/agent.yaml" <<YAML
rules: {watch: true}
capture:
  $capture
${scope:+  scope: {$scope\}}
uplink:
  aggregators: ["127.0.0.1:$ingest_port"]
  server_name: localhost
  tls: {ca_file: $demo/certs/ca.pem, cert_file: $agent_certificate.pem, key_file: $agent_certificate.key}
  spool: {directory: $demo/spool}
outputs:
  file: {enabled: true, path: $demo/log/alerts.jsonl, format: json}
webserver: {listen: 127.0.0.1:$status_port}
YAML
  "$bin/tiercel-agent" run --config "$demo/agent.yaml" >"$demo/log/agent.log" 2>&1 &
  save_pid agent $!
  wait_until 30 curl -sf "http://127.0.0.1:$status_port/readyz" ||
    fail "agent is not ready after 30 s: $(tail -n 5 "$demo/log/agent.log")"
  say "Started an agent${scope:+ that monitors only the demo ($scope)}."
}

monitored() { # monitored SCRIPT: runs it where the agent sees it
  (
    [ -z "$scope_cgroup" ] || echo $BASHPID >"$scope_cgroup/cgroup.procs"
    exec bash -c "$1"
  )
}

read_shadow() { monitored 'cat /etc/shadow >/dev/null; true'; }

# Prints the alerts of `cat /etc/shadow`, the oldest first.
alerts() {
  api "/api/v1/alerts?text=/etc/shadow" |
    jq '[.alerts[] | select(.output_fields["proc.cmdline"] == "cat /etc/shadow")] | reverse'
}
has_outcomes() { [ "$(alerts | jq -r 'map(.outcome.kind) | join(" ")')" = "$1" ]; }
is_notified_once() {
  [ "$(grep -c '"proc.cmdline":"cat /etc/shadow"' "$demo/log/notifications.jsonl")" = 1 ]
}
expect() { wait_until 20 "$@" || fail "expected $* within 20 s; logs: $demo/log"; }

trigger_alert() {
  # No rule matches the first commands. The incident shows them all the same.
  [ -z "$scope" ] || monitored 'id >/dev/null; uname -r >/dev/null; true'
  [ -z "$scope" ] || read_shadow
  expect has_outcomes notified
  expect is_notified_once
  say "\`cat /etc/shadow\` triggered an alert and a notification: $demo/log/notifications.jsonl"
  [ -n "$scope" ] || return 0
  read_shadow
  expect has_outcomes "notified duplicate"
  expect is_notified_once
  say "The same command again triggered a duplicate, and no notification."
}

# Answers one request with a script that does nothing.
serve_script() {
  # shellcheck disable=SC2016 # variables of Perl
  timeout 20 perl -MIO::Socket::INET -e '
    my $client = IO::Socket::INET->new(LocalAddr => $ARGV[0], Listen => 1, ReuseAddr => 1)->accept;
    while (<$client>) { last unless /\S/ }
    print $client "HTTP/1.0 200 OK\r\n\r\ntrue\n"' "127.0.0.1:$download_port"
}

downloads() {
  api "/api/v1/alerts?text=tiercel-demo" |
    jq -e '.alerts[] | select(.rule == "Downloaded file executed")'
}

trigger_correlation() {
  [ -n "$scope" ] || return 0
  local directory
  directory=$(mktemp -d /tmp/tiercel-demo.XXXXXX)
  serve_script &
  monitored "cd $directory; curl -sf --noproxy '*' --retry 5 --retry-connrefused -o a http://127.0.0.1:$download_port/; mv a b; sh b; true"
  expect downloads
  rm -r "$directory"
  say "A script that was downloaded, renamed and run triggered the correlation \"Downloaded file executed\":"
  downloads | jq -r '"  " + .output_fields["correlation.steps"][]'
}

# Prints the ID of the incident with the first alert.
incident() { api "/api/v1/incidents?text=/etc/shadow" | jq -er 'first(.incidents[]).id'; }

# Succeeds if an incident has a command without an alert, and the hash of the downloaded script.
has_activity() { # has_activity ID
  api "/api/v1/incidents/$1" | jq -e '.activity
    | any(.commands[]; .command == "uname -r" and .findings == [])
      and any(.commands[]; .command == "sh b" and .program != "")
      and any(.indicators[]; .kind == "hash" and (.routine | not))'
}

show_incident() {
  local link id
  expect incident
  id=$(incident)
  [ -z "$scope" ] || expect has_activity "$id"
  link=$(grep -om 1 'https://[^ "]*login#link=[^ "]*' "$demo/log/aggregator.log") ||
    fail "no link in $demo/log/aggregator.log"
  cat >"$demo/env" <<SH
export TIERCEL_SERVER=https://localhost:$api_port TIERCEL_CA=$demo/certs/ca.pem PATH=$bin:\$PATH
export TIERCEL_CERT=$demo/certs/client-operator.pem TIERCEL_KEY=$demo/certs/client-operator.key
SH
  say "Try \`source $demo/env; tiercelctl incidents queue\`. \`make demo-stop\` stops both programs."
  say
  # shellcheck disable=SC1091 # written above
  (source "$demo/env" && tiercelctl incidents show "$id")
  say
  say "Web UI: ${link%%/login#*}/incidents/$id#${link#*#}"
}

prepare
create_certificates
start_aggregator
start_agent
trigger_alert
trigger_correlation
show_incident
