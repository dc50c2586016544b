#!/usr/bin/env bash
# An unresolved or confirmed incident keeps its alerts and activity past both retention limits, and
# ClickHouse keeps them after that.
source "$(dirname "$0")/../hosts.sh"

# Environment variables that set the members' clocks.
clock=()
as_ada=(--ca /etc/tiercel/certs/ca.pem --token-file "$tmp_dir/token")
ctl() { on "$1" "${clock[@]}" tiercelctl "${@:2}"; } # ctl NUMBER ARGUMENT...
clickhouse() { on 1 curl --silent --show-error --fail-with-body --data-binary "$1" http://127.0.0.1:8123; }
outputs() { "${@:2}" | jq --exit-status "$1"; } # outputs JQ_FILTER COMMAND...

restart_on_day() { # restart_on_day DAY NUMBER...
  local number
  for number in "${@:2}"; do stop "$number"; done
  clock=("LD_PRELOAD=$(find /usr/lib -name libfaketimeMT.so.1 -print -quit)" "FAKETIME=+$1d"
  FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_DISABLE_SHM=1)
  for number in "${@:2}"; do launch "$number" "${clock[@]}"; done
  expect ctl 1 cluster confirm-time
}

set_history() { # set_history YAML
  ctl 1 config show | grep -v '^history:' >shared.yaml
  echo "history: $1" >>shared.yaml
  ctl 1 config apply "$tmp_dir/shared.yaml"
}

scoped_incidents() { # scoped_incidents NUMBER
  ctl "$1" "${as_ada[@]}" incidents list --output json
}

has_evidence() { # has_evidence NUMBER
  prints first-quiet-command ctl "$1" incidents show "$incident" &&
    prints second-quiet-command ctl "$1" incidents export "$incident" &&
    prints loud-command ctl "$1" incidents export "$incident" --format ndjson &&
    outputs '.missing == null and (.activity.gaps | tostring | contains("retention") | not)' \
      ctl "$1" incidents show "$incident" --output json &&
    prints "$incident" ctl "$1" incidents list --condition 'hostname = host-2' --since 90days &&
    prints "$incident" scoped_incidents "$1"
}

create_cluster 1
open_http_input
on 1 "$root/.tools/bin/python3" "$root/aggregator/history/src/clickhouse/server.py" 8123 2>clickhouse.log &
expect clickhouse 'SELECT 1'
clickhouse "$(sed -n '/^CREATE TABLE falco (/,/;$/p' "$root/docs/tasks/history.md")"
clickhouse "$(grep '^CREATE TABLE falco_activity' "$root/docs/tasks/history.md")"
echo http://127.0.0.1:8123 | ctl 1 receiver add database clickhouse --archive --secret url
ctl 1 user add ada --role analyst --scope 'hostname = host-2'
ctl 1 token create queue --user ada --role analyst >token

step 'an agent raises a warning and runs two commands without an alert'
cat >>rules.yaml <<'YAML'
- rule: Loud
  desc: A test alert with a process.
  condition: evt.type = execve and proc.cmdline contains loud-command
  output: '%proc.cmdline'
  priority: WARNING
YAML
mkfifo commands
exec 3<>commands
sh <&3 >/dev/null &
shell_pid=$!
create_host 2
join_agent 2 "$(grep 'tiercel-agent join' init.txt)" \
  TIERCEL_AGENT__CAPTURE__SOURCE=kernel "TIERCEL_AGENT__CAPTURE__SCOPE__PROCESS_TREE=$shell_pid"

# The shell above counts as a server, so its commands share a lineage only if one script runs them.
printf '/bin/echo %s-command\n' loud first-quiet second-quiet >intrusion.sh
raise_warning() {
  echo 'sh intrusion.sh' >&3
  prints Loud ctl 1 incidents list --output json
}
expect raise_warning
incident=$(ctl 1 incidents list --condition 'rule = Loud' --output json | jq -r .id)
expect has_evidence 1
ctl 1 incidents acknowledge "$incident"

step 'a flood from the same node fills the history, and doctor says so'
set_history '{retention_size: 1MiB}'
for _ in {1..20}; do
  head -c 90000 /dev/urandom | base64 --wrap 800 | jq --raw-input --null-input '{
    kind: "EventList", items: [inputs | {
      kind: "Event", auditID: .[:32], stage: "ResponseComplete", stageTimestamp: (now | todate),
      verb: "create", objectRef: {resource: "pods", name: .}}]}' >events.json
  expect post_json 2 http://127.0.0.1:9765/k8s-audit "@$tmp_dir/events.json"
done
expect doctor_reports 'history.retention_size'
has_evidence 1
stop_agent 2

step 'the evidence is still there after 33 days and a restart'
post_alert 1 Routine
expect prints Routine ctl 1 incidents list --output json
routine=$(ctl 1 incidents list --condition 'rule = Routine' --output json | jq -r .id)
ctl 1 incidents resolve "$routine" --classification benign
restart_on_day 33 1
expect outputs '.timeline == []' ctl 1 incidents show "$routine" --output json
has_evidence 1
prints Loud ctl 1 "${as_ada[@]}" incidents queue
prints 'retention has removed' ctl 1 alerts list --condition 'rule = Routine' --since 90days

step 'a new member copies the evidence of a confirmed incident'
ctl 1 incidents resolve "$incident" --classification true_positive
create_host 3
on 3 "${clock[@]}" sh -c "$(ctl 1 cluster add 10.0.0.3)"
launch 3 "${clock[@]}"
expect has_evidence 3

step 'any other verdict releases the evidence after a day, and results say that it is gone'
ctl 1 incidents resolve "$incident" --classification benign
restart_on_day 35 3 1
expect prints 'deleted by the retention policy' ctl 1 incidents export "$incident"
expect outputs '.timeline == [] and .missing != null' ctl 1 incidents show "$incident" --output json
prints 'may be missing' ctl 1 incidents list --condition 'rule = Loud' --since 90days

step 'ClickHouse still has the alerts and the activity, in separate tables'
set_history '{backend: clickhouse, clickhouse: {url: "http://127.0.0.1:8123"}}'
expect has_evidence 1
[ "$(clickhouse "SELECT count() FROM falco WHERE rule = 'activity'")" = 0 ] || fail 'activity was stored as alerts'
