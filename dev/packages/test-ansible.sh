#!/usr/bin/env bash
# Runs deploy/ansible/site.yml with its example inventory on five fresh hosts.
set -euo pipefail
cd "$(dirname "$0")/../.."
export TIERCEL_LAB_DIR=$PWD/target/ansible
source dev/packages/tutorials.sh

readonly password='not-for-logs-password'

play() { # play SLACK_PATH [OPTION...]
  cat >"$lab/variables.yml" <<END
ansible_user: root
ansible_ssh_private_key_file: $lab/keys/login
ansible_ssh_common_args: -F none -o UserKnownHostsFile=/dev/null
tiercel_packages: $(realpath "$packages")
tiercel_user: ada
tiercel_password: $password
tiercel_slack_url: http://$gateway/$1
END
  test_hosts gateway unshare --mount sh -c 'mount --bind "$0" /etc/hosts && exec "$@"' "$lab/etc-hosts" \
    env LC_ALL=C.UTF-8 ANSIBLE_HOST_KEY_CHECKING=no "ANSIBLE_HOME=$lab/ansible" \
    ansible-playbook -vvv --inventory deploy/ansible/inventory.yml --extra-vars "@$lab/variables.yml" \
    "${@:2}" deploy/ansible/site.yml </dev/null 2>&1 | tee "$lab/output" |
    tee --append "$lab/log/ansible.log" | grep -E '^(PLAY|TASK|changed|fatal|ERROR)|"msg": "[^"]| ok='
}

changed_hosts() { awk '/ ok=/ && !/ changed=0 / { print $1 }' "$lab/output"; }
changes() { ctl config history && ctl cluster audit; }

create_machines

step 'the first run sets up three members and two agents'
play not-for-logs-first
ctl cluster status --output json | jq --exit-status '[.members[] | select(.voter)] | length == 3'
eventually are_agents_healthy 2
grep -qF not-for-logs-first "$lab/received.jsonl"

step 'the second run changes nothing'
before=$(changes)
play not-for-logs-first
[ "$(grep -c ' changed=0 ' "$lab/output")" = 5 ] || fail "changed: $(changed_hosts)"
diff <(echo "$before") <(changes)
are_agents_healthy 2

step 'a new Slack URL is rotated on every member'
play not-for-logs-second
[ "$(changed_hosts)" = aggregator-1.example.org ] || fail "changed: $(changed_hosts)"
[ "$(grep -c not-for-logs-second "$lab/received.jsonl")" = 3 ] ||
  fail "expected a test from each member: $(grep not-for-logs-second "$lab/received.jsonl")"

step 'the playbook triggered no warnings on the agents'
ctl alerts list --priority warning --limit 1000 --output json >"$lab/warnings"
! grep -E '"hostname": ?"web-' "$lab/warnings" || fail 'found unexpected alerts'

step 'a reinstalled first member does not start a second cluster'
on aggregator-1 dpkg --purge tiercel-aggregator
expect_failure 'cluster remove aggregator-1' play not-for-logs-second --limit aggregator-1.example.org
on aggregator-1 test ! -e /etc/tiercel/aggregator.yaml

step 'no secret was logged'
for machine in "${machines[@]}"; do on "$machine" journalctl --no-pager --all; done >"$lab/log/journals.log"
! grep -lE 'not-for-logs|#link=|echo \S+ \| tiercel' "$lab"/log/{ansible,journals}.log || fail 'a secret leaked'
step passed
