#!/usr/bin/env bash
# A backup that is restored without --resume leaves the original cluster's receivers, agents and
# backups alone. Once it is resumed, it delivers everything that it held back.
source "$(dirname "$0")/../hosts.sh"

readonly name=tiercel.example.org

point_dns_at() { printf '127.0.0.1 localhost\n10.0.0.%s %s\n' "$1" $name >dns; }
new_host() { create_host "$1" && on "$1" mount --bind "$tmp_dir/dns" /etc/hosts; }
has_backup() { on "$1" find /var/backups/tiercel -name '*.backup' | grep .; }

point_dns_at 1
for number in 1 2 9; do new_host $number; done
on 1 tiercel-aggregator init --address $name >init.txt
start 1
expect on 1 tiercelctl cluster wait
join_agent 9 "$(grep 'tiercel-agent join' init.txt)"

age-keygen -o backup.key
on 1 tiercelctl config apply --yes - <<YAML
agents: {offline_after: 45s}
http_input: {allow_unauthenticated: true}
backup: {directory: /var/backups/tiercel, recipients: [$(age-keygen -y backup.key)]}
route: {receiver: chat}
watchdog: {receiver: deadman, interval: 1s}
receivers:
  - {name: chat, webhook: {url: "http://10.0.0.254/chat"}}
  - {name: deadman, webhook: {url: "http://10.0.0.254/deadman"}}
  - {name: siem, mode: archive, webhook: {url: "http://10.0.0.254/siem"}}
YAML
expect has_received deadman watchdog
raise_alert 9 before-the-backup
for receiver in chat siem; do expect has_received $receiver before-the-backup; done
on 1 tiercelctl cluster backup "$tmp_dir/saved.backup"

step 'the copy says that it is on hold, even after a restart'
# With the original stopped, any request that a receiver gets must come from the copy.
stop 1
: >received
point_dns_at 2
prints 'tiercelctl cluster resume' on 2 tiercel-aggregator restore "$tmp_dir/saved.backup" --identity "$tmp_dir/backup.key"
start 2
stop 2
start 2
expect on 2 tiercelctl cluster wait
expect doctor_reports 'hold: failed' 2
prints Mark on 2 tiercelctl incidents list --output json

step 'the copy sends nothing, writes no backups and refuses the agent'
expect post_alert 2 posted-during-the-hold
raise_alert 9 spooled-during-the-hold
expect grep 'on hold' agent-9.log
expect_failure 'on hold' on 2 tiercelctl receiver test chat
expect_failure 'on hold' on 2 tiercelctl dead-letters resend --reason restored
# Outlast `agents.offline_after`.
sleep 50
refute grep . received
refute has_backup 2
refute prints spooled-during-the-hold on 2 tiercelctl alerts list --output json

step 'the agent still belongs to the original cluster'
point_dns_at 1
start 1
expect has_received chat spooled-during-the-hold

step 'once resumed, the copy takes over'
stop 1
: >received
point_dns_at 2
on 2 tiercelctl cluster resume
raise_alert 9 after-the-hold
for receiver in chat siem; do
  for text in posted-during-the-hold after-the-hold; do expect has_received $receiver $text; done
done
expect has_received deadman watchdog
expect has_backup 2
refute has_received chat 'agent offline'
refute doctor_reports 'hold: failed' 2
step passed
