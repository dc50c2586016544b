#!/usr/bin/env bash
# Runs the host tutorials verbatim. Fails on any warning, or any alert that the tutorials don't
# mention, both before and after rebooting all hosts. Then checks that secrets and alerts are
# private, including after a recovery and a restore.
set -euo pipefail
cd "$(dirname "$0")/../.."
export TIERCEL_LAB_DIR=$PWD/target/tutorials
source dev/packages/tutorials.sh

has_stopped() { # has_stopped AGENT
  ctl agents list --output json |
    jq --exit-status --slurp --arg name "$1" 'any(.name == $name and .state == "stopped")'
}

count_power_offs() { # count_power_offs AGENT
  local machine
  for machine in "${aggregators[@]}"; do on "$machine" journalctl --boot --unit tiercel-aggregator; done |
    grep -c "agent=\"$1\" cause=PowerOff"
}

follow_tutorials

step 'reboot all hosts'
on_all_machines shutdown
on_all_machines boot
for machine in web-1 web-2 aggregator-{1,2}; do
  eventually on "$machine" curl --silent --fail http://127.0.0.1:8765/readyz
done
# The cluster takes a minute to report a missing agent or a degraded component.
sleep 75
check_quiet

step 'an agent reports that its host is powering off'
test_hosts shutdown web-2
eventually has_stopped web-2
[ "$(count_power_offs web-2)" = 1 ] || fail 'the agent did not say why it stopped'
test_hosts boot web-2

step 'notifications continue while the first member is down'
on aggregator-1 systemctl stop tiercel-aggregator
# web-1's incident is resolved, so this alert starts a new chat thread. A reply in an existing
# thread could be delayed by five minutes.
as_root web-1 'tac /etc/shadow >/dev/null'
eventually is_in_chat 'tac /etc/shadow'

step 'an unprivileged user cannot read secrets or stored alerts on any host'
for machine in "${machines[@]}"; do check_private "$machine"; done

step 'the files stay private after a recovery'
for machine in aggregator-{2,3}; do on "$machine" systemctl stop tiercel-aggregator; done
as_root aggregator-1 'tiercel-aggregator recover --force-new-cluster --lost-members 2,3'
on aggregator-1 systemctl start tiercel-aggregator
ctl cluster wait
check_private aggregator-1

step 'the files stay private after a backup and a restore'
commands=$(extract_doc_blocks docs/tasks/backup.md test-packages)
as_root aggregator-1 "$commands"
eventually ctl receiver test chat
check_private aggregator-1
step passed
