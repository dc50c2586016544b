#!/usr/bin/env bash
# Starts an aggregator and an agent, triggers alerts, and shows the resulting incident. Fails if any
# step produces an unexpected result.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

free_port() { # free_port PORT: prints the first free loopback port, starting at PORT
  local port=$1
  while (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do port=$((port + 1)); done
  echo "$port"
}

api() {
  curl -sS --fail --cacert "$demo/certs/ca.pem" --cert "$demo/certs/client-operator.pem" \
    --key "$demo/certs/client-operator.key" "https://localhost:$api_port$1"
}

prepare() {
  [ -x "$bin/tiercel-agent" ] || fail "no binaries in $bin; run 'make demo'"
  mkdir -p "$demo"/{run,log,certs,data,spool}
  stop_all
  # Delete all state except certificates, or the alert would be deduplicated against the last run.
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
directories: {outputs: [$demo/log]}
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
receivers: [{name: pager, mode: notify, file: {path: $demo/log/notifications.jsonl}}]
YAML
  "$bin/tiercel-aggregator" run --config "$demo/aggregator.yaml" >"$demo/log/aggregator.log" 2>&1 &
  save_pid aggregator $!
  wait_until 30 curl -sf "http://127.0.0.1:$input_port/readyz" ||
    fail "aggregator is not ready after 30 s: $(tail -n 5 "$demo/log/aggregator.log")"
}

# Scopes the agent to the demo's cgroup. If that cgroup can't be created, falls back to this
# script's descendants.
choose_scope() {
  local mount
  mount=$(cgroup2_mount)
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
}

# Starts the shell that runs the simulated attack. It reads commands from a pipe, so the incident
# shows them as typed, without `bash -c` wrappers.
start_attack_shell() {
  coproc attack_shell {
    [ -z "$scope_cgroup" ] || echo $BASHPID >"$scope_cgroup/cgroup.procs"
    no_proxy='*' exec bash
  }
}

attack() { # attack COMMANDS: runs them in the attack shell and waits for them to finish
  local status
  echo "{ $1; } >/dev/null; echo \$?" >&"${attack_shell[1]}"
  read -r status <&"${attack_shell[0]}"
  [ "$status" = 0 ] || fail "'$1' exited with status $status"
}

# Prints the alerts for `cat /etc/shadow`, oldest first.
shadow_alerts() {
  api "/api/v1/alerts?text=/etc/shadow" |
    jq '[.alerts[] | select(.output_fields["proc.cmdline"] == "cat /etc/shadow")] | reverse'
}
has_outcomes() { [ "$(shadow_alerts | jq -r 'map(.outcome.kind) | join(" ")')" = "$1" ]; }
is_notified_once() {
  [ "$(grep -c '"proc.cmdline":"cat /etc/shadow"' "$demo/log/notifications.jsonl")" = 1 ]
}
expect() { wait_until 20 "$@" || fail "timed out waiting for: $*; see $demo/log"; }

expect_first_alert() {
  expect has_outcomes notified
  expect is_notified_once
}

# Serves a no-op script to a single client.
serve_script() { # serve_script READY_FILE
  # shellcheck disable=SC2016 # Perl variables
  timeout 20 perl -MIO::Socket::INET -e '
    my $server = IO::Socket::INET->new(LocalAddr => $ARGV[0], Listen => 1, ReuseAddr => 1) or die $!;
    open my $ready, ">", $ARGV[1];
    my $client = $server->accept;
    while (<$client>) { last unless /\S/ }
    print $client "HTTP/1.0 200 OK\r\n\r\ntrue\n"' "127.0.0.1:$download_port" "$1"
}

has_download_alert() {
  api "/api/v1/alerts?text=tiercel-demo" |
    jq -e '.alerts[] | select(.rule == "Downloaded file executed")'
}

simulate_attack() {
  local directory
  directory=$(mktemp -d /tmp/tiercel-demo.XXXXXX)
  start_attack_shell

  # No rule matches `uname`, but the incident still shows it.
  attack 'uname -r && cat /etc/shadow'
  expect_first_alert

  # Repeating the command must not send a second notification.
  attack 'cat /etc/shadow'
  expect has_outcomes "notified duplicate"
  expect is_notified_once

  serve_script "$directory/ready" &
  expect test -e "$directory/ready"
  attack "cd $directory && curl -sfo payload http://127.0.0.1:$download_port/"
  attack 'mv payload update.sh && sh update.sh'
  expect has_download_alert
  rm -r "$directory"
}

# Prints the ID of the incident that contains the first alert.
incident_id() { api "/api/v1/incidents?text=/etc/shadow" | jq -er 'first(.incidents[]).id'; }

# Checks that the incident's activity includes the downloaded script, a file hash, and a command
# that didn't trigger an alert.
has_activity() { # has_activity ID
  api "/api/v1/incidents/$1" | jq -e '.activity
    | any(.commands[]; .command == "uname -r" and .findings == [])
      and any(.commands[]; .command == "sh update.sh" and .program != "")
      and any(.indicators[]; .kind == "hash" and (.routine | not))'
}

login_link() { grep -om 1 'https://[^ "]*login#link=[^ "]*' "$demo/log/aggregator.log"; }

show_incident() {
  local link id
  expect incident_id
  id=$(incident_id)
  [ -z "$scope" ] || expect has_activity "$id"
  expect login_link
  link=$(login_link)
  cat >"$demo/env" <<SH
export TIERCEL_SERVER=https://localhost:$api_port TIERCEL_CA=$demo/certs/ca.pem PATH=$bin:\$PATH
export TIERCEL_CERT=$demo/certs/client-operator.pem TIERCEL_KEY=$demo/certs/client-operator.key
SH
  # The first three paragraphs of the report are the summary, the details and the timeline.
  # shellcheck disable=SC1091 # written above
  (source "$demo/env" && tiercelctl incidents show "$id") | awk -v RS= 'NR <= 3 { print "\n" $0 }'

  cat <<TEXT

Open the incident: ${link%%/login#*}/incidents/$id#${link#*#}

Try next:
  source .demo/env && tiercelctl incidents queue    # triage from the command line
  jq . .demo/log/notifications.jsonl                # see the notifications
  make demo-stop                                    # stop the agent and the aggregator
TEXT
}

prepare
create_certificates
start_aggregator
start_agent
say
if [ -n "$scope" ]; then
  simulate_attack
  say "Simulated a harmless attack: read /etc/shadow twice, then downloaded, renamed and ran a script."
else
  expect_first_alert
  say "Replayed a recorded attack that reads /etc/shadow directly and through a symlink."
  [ -n "${TIERCEL_DEMO_REPLAY:-}" ] ||
    say "Live capture requires root and a kernel with BTF; see .demo/log/doctor.log."
fi
show_incident
