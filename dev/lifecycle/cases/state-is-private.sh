#!/usr/bin/env bash
# Whatever the umask is, an unprivileged user can't read secrets or stored alerts after a setup, a
# recovery or a restore, and a log shipper can read output files.
source "$(dirname "$0")/../hosts.sh"

readonly data=/var/lib/tiercel/aggregator logs=/var/log/tiercel/aggregator shipper_group=4711

as_shipper() { on "$1" setpriv --reuid 65534 --regid $shipper_group --clear-groups "${@:2}"; }

assert_private() { # assert_private NUMBER...
  local number
  for number; do expect_private_files '/etc/tiercel /var/lib /var/log /var/backups' on "$number"; done
}

test_umask() { # test_umask MASK FIRST_MEMBER SECOND_MEMBER AGENT
  local first=$2 second=$3 agent=$4
  create_host "$first"
  create_host "$second"
  create_host "$agent"
  umask "$1"

  step "umask $1: setup"
  on "$first" tiercel-aggregator init >init.txt
  start "$first"
  expect on "$first" tiercelctl cluster wait
  add_webhook "$first" "http://10.0.0.254/chat-$1" chat
  on "$first" install -d -m 755 /var/log/tiercel
  on "$first" install -d -o tiercel -g $shipper_group -m 2755 $logs
  on "$first" tiercelctl config show |
    sed "s|^receivers:$|&\n  - {name: archive, file: {path: $logs/alerts}}|" |
    on "$first" tiercelctl config apply -

  on "$agent" install -d -g $shipper_group -m 2755 /var/log/tiercel
  join_agent "$agent" "$(grep 'tiercel-agent join' init.txt)" \
    'TIERCEL_AGENT__OUTPUTS__FILE={enabled: true, path: /var/log/tiercel/alerts}'
  raise_alert "$agent" confidential
  expect has_received "chat-$1" confidential
  expect as_shipper "$first" grep confidential $logs/alerts
  expect as_shipper "$agent" grep confidential /var/log/tiercel/alerts

  add_member "$second" "$first"
  on "$first" tiercelctl cluster backup /var/lib/manual.backup
  on "$first" tiercelctl rules keygen /var/lib/rules.key
  assert_private "$first" "$second" "$agent"

  step "umask $1: the files are private even if their directory isn't, as in a pod"
  on "$first" chmod 755 $data
  on "$second" chmod 755 $data
  assert_private "$first" "$second"

  step "umask $1: recovery as root"
  stop_agent "$agent"
  stop "$second" KILL
  stop "$first" KILL
  on "$first" tiercel-aggregator recover --force-new-cluster --lost-members 2
  assert_private "$first"
  start "$first"
  stop "$first"

  step "umask $1: restore"
  on "$first" rm -r $data
  expect_failure 'missing or owned by root' on "$first" tiercel-aggregator restore /var/lib/manual.backup
  on "$first" mkdir $data
  expect_failure 'missing or owned by root' on "$first" tiercel-aggregator restore /var/lib/manual.backup
  on "$first" chown tiercel: $data
  on "$first" tiercel-aggregator restore /var/lib/manual.backup
  assert_private "$first"
  start "$first"
  assert_private "$first"
  stop "$first"
}

test_umask 022 1 2 3
test_umask 000 4 5 6
step passed
