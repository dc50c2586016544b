#!/usr/bin/env bash
# Manages the test lab: three disposable Debian hosts with real agents, plus an aggregator. See
# README.md.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
source "$scripts/machines.sh"

usage() {
  cat <<TEXT
Usage: lab.sh COMMAND

  up                               start the lab, replacing any existing one
  down                             stop the lab and delete its files
  scenario NAME...                 run scenarios: $(scenario_names | xargs)
  intrude NAME CLIENT USER         run an SSH intrusion from a different client and account
  login CLIENT USER@HOST [COMMAND] log in from client A, B, C or D
  on HOST COMMAND...               run a command as root, outside of any login or service
  cron HOST USER COMMAND           run a command as a cron job immediately
  outside COMMAND...               run a command such as tiercelctl on the lab network
  api PATH [CURL_OPTION...]        call the REST API as an administrator
  start-member ID                  start a cluster member that has exited
  settle                           wait until all agents have delivered their alerts
  alerts                           print all alerts as JSON Lines, oldest first
  received [pagerduty|webhook]     print delivered notifications as JSON Lines
  web [PORT]                       serve the web UI on 127.0.0.1:PORT until Ctrl-C
  record FILE                      run all scenarios in a fresh lab and write their alerts to FILE

The hosts are ${hosts[*]}.
TEXT
}

scenario_names() { basename --multiple --suffix=.sh "$scripts"/scenarios/*.sh; }

scenario() { # scenario NAME...
  local name
  for name in "$@"; do
    [ -e "$scripts/scenarios/$name.sh" ] || fail "unknown scenario '$name'"
    # shellcheck disable=SC1090 # the path is chosen at run time
    (source "$scripts/scenarios/$name.sh") </dev/null
  done
  settle
}

intrude() { # intrude NAME CLIENT USER
  attacker_client=$2 attacker_user=$3 scenario "$1"
}

received() { # received [RECEIVER]
  jq --compact-output --arg receiver "${1:-}" \
    'select($receiver == "" or .receiver == $receiver)' "$lab/received.jsonl"
}

web() { # web [PORT]
  local port=${1:-$api_port} link
  link=$(cat "$lab"/log/aggregator-*.log | grep -o '/login#link=[^ "]*' | tail -n 1)
  say "Web UI: https://localhost:$port$link"
  socat "TCP-LISTEN:$port,bind=127.0.0.1,reuseaddr,fork" \
    "EXEC:$repository/dev/hosts/hosts.sh $lab gateway socat - TCP\\:127.0.0.1\\:$api_port"
}

# Prints an alert with its scenario name and process ancestry, starting at the alerting process.
print_alert_record() { # print_alert_record SCENARIO ALERT
  local id
  id=$(jq --raw-output '.id | @uri' <<<"$2")
  api "/api/v1/alerts/$id/process-tree" |
    jq --compact-output --arg scenario "$1" --argjson alert "$2" '
      .processes as $all
      | [$all[.alerted] | recurse($all[.parent // empty]) | {pid, started, exe, command, user}]
      | {
          scenario: $scenario,
          alert: $alert | {time, rule, priority, source, hostname, output, output_fields, tags},
          processes: .[:9]
        }'
}

record() { # record FILE
  local name alert count_before
  trap down EXIT
  up
  for name in $(scenario_names); do
    count_before=$(alerts | wc -l)
    scenario "$name" >/dev/null
    alerts | tail -n "+$((count_before + 1))" | while read -r alert; do
      print_alert_record "$name" "$alert"
    done
  done >"$lab/recorded.jsonl"
  cp "$lab/recorded.jsonl" "$1"
  say "Wrote $(wc -l <"$1") alerts to $1."
}

case ${1:-} in
  up | down | record) ;;
  scenario | intrude | login | on | cron | outside | api | start-member | settle | alerts | received | web)
    [ -d "$lab/hosts" ] || fail "the lab is not running; run 'make lab'"
    ;;
  *)
    usage
    exit 2
    ;;
esac
"$@"
