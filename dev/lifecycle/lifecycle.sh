#!/usr/bin/env bash
# Walks a local cluster of real processes through its lifecycle: bootstrap three members, add and
# remove a member, back up, lose every member, restore, replace the CA, change an address, and
# upgrade. Prints each command before running it. An agent sends alerts throughout, and every alert
# must produce a notification by the end.
#
# TIERCEL_BIN_DIR contains the binaries under test. TIERCEL_OLD_BIN_DIR contains the version to
# upgrade from, and defaults to the same directory.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
directory=${TIERCEL_LIFECYCLE_DIR:-$root/.lifecycle}
new_bin_dir=${TIERCEL_BIN_DIR:-$root/target/debug}
old_bin_dir=${TIERCEL_OLD_BIN_DIR:-$new_bin_dir}
source "$root/dev/shell.sh"
source "$root/dev/lifecycle/lib.sh"

[ -x "$new_bin_dir/tiercel-aggregator" ] || fail "no binaries in $new_bin_dir; run 'make lifecycle'"
rm -rf "$directory"
mkdir -p "$directory"/{old,new}
cd "$directory"
ln -s "$old_bin_dir"/tiercel-aggregator old/
ln -s "$new_bin_dir"/tiercel-aggregator new/
PATH=$new_bin_dir:$PATH
trap stop_all EXIT
network=$(free_network)

configure() { # configure NUMBER EXTRA_YAML: writes a member's aggregator.yaml
  local address=$network.$1
  mkdir -p "aggregator-$1"
  cat >"aggregator-$1/aggregator.yaml" <<YAML
data_dir: aggregator-$1/data
directories: {outputs: [notifications.jsonl]}
listen: {ingest: "$address:5050", raft: "$address:5051", http_input: "$address:2801", api: "$address:2802"}
tls: {ca_file: aggregator-$1/ca.pem, cert_file: aggregator-$1/aggregator-$1.pem, key_file: aggregator-$1/aggregator-$1.key}
$2
YAML
}

issue_certificate() { # issue_certificate NUMBER
  run "tiercel-certs issue aggregator aggregator-$1 --dir ca --ip $network.$1 --out aggregator-$1"
  cp ca/ca.pem "aggregator-$1/"
}

use_member() { # use_member NUMBER: points tiercelctl at a member
  run "export TIERCEL_SERVER=https://$network.$1:2802"
}

bootstrap() {
  step "1. Bootstrap with three members"
  note "Create a CA, and a certificate for each aggregator, agent and operator."
  run "tiercel-certs init --dir ca --trust-domain example.org"
  for number in 1 2 3; do issue_certificate $number; done
  run "tiercel-certs issue agent web-1 --dir ca --out web-1"
  run "tiercel-certs issue client ada --role admin --dir ca --out ada"
  cp ca/ca.pem web-1/
  cp ca/ca.pem ada/

  note "All three aggregators share the same member list. The cluster bootstraps once they are all running."
  local members="" number
  for number in 1 2 3; do
    members+=$'\n'"    - {id: $number, raft: \"$network.$number:5051\", ingest: \"$network.$number:5050\"}"
  done
  for number in 1 2 3; do
    configure $number \
      "member: {id: $number}"$'\n'"cluster:"$'\n'"  bootstrap: true"$'\n'"  config_file: shared.yaml"$'\n'"  members:$members"
  done
  cat >shared.yaml <<YAML
route: {receiver: all}
rate_limit: {per_minute: 100000, burst: 100000}    # the test expects one notification per alert
receivers: [{name: all, mode: notify, file: {path: notifications.jsonl}}]
YAML
  run "cat aggregator-1/aggregator.yaml shared.yaml"
  for number in 1 2 3; do
    start aggregator-$number \
      "old/tiercel-aggregator run --config aggregator-$number/aggregator.yaml"
  done
  run "export TIERCEL_CA=ada/ca.pem TIERCEL_CERT=ada/client-ada.pem TIERCEL_KEY=ada/client-ada.key"
  use_member 1
  run "tiercelctl cluster wait"
  run "tiercelctl cluster status | head -n 14"
}

start_agent() {
  step "2. Start an agent that sends alerts continuously"
  cat >web-1/rules.yaml <<'YAML'
- rule: Secret read
  desc: A secret was read through the API server.
  condition: ka.verb = get and ka.target.resource = secrets
  output: Secret read (user=%ka.user.name secret=%ka.target.name)
  priority: WARNING
  source: k8s_audit
YAML
  cat >web-1/agent.yaml <<YAML
node: {name: web-1}
rules: {builtin: false, files: [web-1/rules.yaml]}
kubernetes_audit: {file: web-1/audit.log}
capture: {source: recording, recording: $root/tests/support/shadow.tcap}    # avoids BPF, which requires root
uplink:
  aggregators: ["$network.1:5050", "$network.2:5050", "$network.3:5050"]
  tls: {ca_file: web-1/ca.pem, cert_file: web-1/agent-web-1.pem, key_file: web-1/agent-web-1.key}
  spool: {directory: web-1/spool}
webserver: {listen: "$network.100:8765"}
YAML
  : >web-1/audit.log
  start web-1 "tiercel-agent run --config web-1/agent.yaml"
  wait_until 60 curl -sf "http://$network.100:8765/readyz" ||
    fail "agent is not ready: $(tail -n 3 web-1/log)"
  write_audit_log &
  pids[writer]=$!
  wait_until 60 test -s notifications.jsonl || fail "no notification within 60 s"
  run "tiercelctl alerts list --limit 3"
}

join() { # join NUMBER: adds a member and promotes it to voter
  run "tiercelctl cluster add aggregator-$1 --raft $network.$1:5051 --ingest $network.$1:5050 > aggregator-$1/token"
  configure "$1" "cluster: {config_file: shared.yaml, join: {token_file: aggregator-$1/token}}"
  start "aggregator-$1" "old/tiercel-aggregator run --config aggregator-$1/aggregator.yaml"
  run "tiercelctl cluster promote aggregator-$1 --wait --timeout 1m"
}

change_members() {
  step "3. Add a fourth member"
  issue_certificate 4
  join 4

  step "4. Remove the first member"
  use_member 2
  run "tiercelctl cluster remove aggregator-1"
  note "The removed member exits with code 3, so systemd does not restart it."
  wait_for_exit aggregator-1 3
  run "tail -n 1 aggregator-1/log"
  run "tiercelctl cluster audit"
}

lose_all_members() {
  step "5. Back up, then lose all members"
  run "tiercelctl cluster backup monday.backup"
  note "Restoring a backup loses any alerts acked after it was taken. To avoid that here, stop the followers so that no
# more alerts can be acked, and then take a final backup on the leader."
  local leader number
  leader=$(leader)
  for number in 2 3 4; do [ "aggregator-$number" = "$leader" ] || kill_member $number; done
  use_member "${leader##*-}"
  run "tiercelctl cluster backup --stale last.backup"
  kill_member "${leader##*-}"
  run "rm -r aggregator-{2,3,4}/data"
}

restore() {
  step "6. Restore a new cluster from the backup"
  use_member 2
  run "old/tiercel-aggregator restore --resume last.backup --config aggregator-2/aggregator.yaml"
  start aggregator-2 "old/tiercel-aggregator run --config aggregator-2/aggregator.yaml"
  run "tiercelctl cluster wait"
  note "Notifications pending in the backup may already have been delivered, so they were dead-lettered."
  run "tiercelctl dead-letters resend --reason restored"
  join 3
  join 4
  run "tiercelctl cluster doctor || true"
}

trust() { # trust FILES: installs CA certificates on every machine
  local before=("$(reload_count 2)" "$(reload_count 3)" "$(reload_count 4)")
  run "cat $1 > trusted.pem"
  run "for host in aggregator-{2,3,4} web-1 ada; do install trusted.pem \$host/ca.pem; done"
  wait_until 60 have_reloaded "${before[@]}" ||
    fail "the aggregators did not reload the CA certificates"
}

replace_ca() {
  step "7. Replace the CA"
  note "First, trust both CAs. Running processes reload the file within ten seconds."
  run "tiercel-certs init --dir ca-2 --trust-domain example.org"
  trust "ca-2/ca.pem ca/ca.pem"
  note "Then renew each certificate with the new CA."
  local certificate before=("$(reload_count 2)" "$(reload_count 3)" "$(reload_count 4)")
  for certificate in aggregator-{2,3,4}/aggregator-?.pem web-1/agent-web-1.pem \
    ada/client-ada.pem; do
    run "tiercel-certs renew $certificate --dir ca-2"
  done
  wait_until 60 have_reloaded "${before[@]}" ||
    fail "the aggregators did not reload their certificates"
  note "Finally, remove the old CA."
  trust "ca-2/ca.pem"
  run "tiercelctl cluster wait"
}

change_address() {
  step "8. Change a member's address"
  run "tiercel-certs renew aggregator-4/aggregator-4.pem --dir ca-2 --ip $network.14"
  stop aggregator-4
  run "sed -i 's/$network.4:/$network.14:/g' aggregator-4/aggregator.yaml"
  start aggregator-4 "old/tiercel-aggregator run --config aggregator-4/aggregator.yaml"
  run "tiercelctl cluster update aggregator-4 --raft $network.14:5051 --ingest $network.14:5050"
  run "tiercelctl cluster wait"
}

upgrade() {
  step "9. Upgrade one member at a time"
  run "old/tiercel-aggregator --version; new/tiercel-aggregator --version"
  [ "$old_bin_dir" != "$new_bin_dir" ] ||
    note "Both are the same build; set TIERCEL_OLD_BIN_DIR to upgrade from an earlier version."
  local number
  for number in 2 3 4; do
    stop aggregator-$number
    start aggregator-$number \
      "new/tiercel-aggregator run --config aggregator-$number/aggregator.yaml"
    run "tiercelctl cluster wait"
  done
  run "tiercelctl cluster finalize-upgrade"
}

bootstrap
start_agent
change_members
lose_all_members
restore
replace_ca
change_address
upgrade
check_notifications
