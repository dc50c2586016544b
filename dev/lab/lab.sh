#!/usr/bin/env bash
# A test lab: three throw-away Debian hosts with real agents, and one aggregator. README.md
# describes it.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
source "$scripts/machines.sh"

usage() {
  cat <<TEXT
Usage: lab.sh COMMAND

  up                               start the lab, after removing a previous one
  down                             stop the lab and remove everything of it
  scenario NAME...                 play scenarios: $(scenario_names | xargs)
  intrude NAME CLIENT USER         play a login intrusion from another client and account
  login CLIENT USER@HOST [COMMAND] log in from the client A, B, C or D
  on HOST COMMAND...               run a command as root, outside of any login or service
  cron HOST USER COMMAND           let cron run a command now
  outside COMMAND...               run a command in the network of the lab, such as tiercelctl
  api PATH [CURL_OPTION...]        call the REST API as an administrator
  settle                           wait until the aggregator has the alerts of all agents
  alerts                           print all alerts, the oldest first, as lines of JSON
  received [pagerduty|webhook]     print what the receivers have got, as lines of JSON
  web [PORT]                       serve the web UI on this port of 127.0.0.1, until Ctrl-C
  record FILE                      play all scenarios in a new lab, and write their alerts to FILE

The hosts are ${hosts[*]}.
TEXT
}

scenario_names() { basename --multiple --suffix=.sh "$scripts"/scenarios/*.sh; }

scenario() { # scenario NAME...
  local name
  for name in "$@"; do
    [ -e "$scripts/scenarios/$name.sh" ] || fail "there is no scenario '$name'"
    # shellcheck disable=SC1090 # one of the scenarios
    (source "$scripts/scenarios/$name.sh") </dev/null
  done
  settle
}

intrude() { # intrude NAME CLIENT USER
  intruder_client=$2 intruder_user=$3 scenario "$1"
}

received() { # received [RECEIVER]
  jq --compact-output --arg receiver "${1:-}" \
    'select($receiver == "" or .receiver == $receiver)' "$lab/received.jsonl"
}

web() { # web [PORT]
  local port=${1:-$api_port} link
  link=$(grep -om 1 '/login#link=[^ "]*' "$lab/log/aggregator.log")
  say "Web UI: https://localhost:$port$link"
  socat "TCP-LISTEN:$port,bind=127.0.0.1,reuseaddr,fork" \
    "EXEC:$repository/dev/hosts/hosts.sh $lab gateway socat - TCP\\:127.0.0.1\\:$api_port"
}

# Prints an alert with the name of its scenario and with its process and the ancestors, parent first.
recorded_alert() { # recorded_alert SCENARIO ALERT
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
  local name alert known
  trap down EXIT
  up
  for name in $(scenario_names); do
    known=$(alerts | wc -l)
    scenario "$name" >/dev/null
    alerts | tail -n "+$((known + 1))" | while read -r alert; do
      recorded_alert "$name" "$alert"
    done
  done >"$lab/recorded.jsonl"
  cp "$lab/recorded.jsonl" "$1"
  say "Wrote $(wc -l <"$1") alerts to $1."
}

case ${1:-} in
  up | down | record) ;;
  scenario | intrude | login | on | cron | outside | api | settle | alerts | received | web)
    [ -d "$lab/hosts" ] || fail "the lab is not running; run 'make lab'"
    ;;
  *)
    usage
    exit 2
    ;;
esac
"$@"
