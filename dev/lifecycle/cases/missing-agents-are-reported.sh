#!/usr/bin/env bash
# An agent that never connects or doesn't restart is a warning, and so is a host that powers off.
# Restarts and reboots stay quiet. This takes four minutes, which is the shortest possible deadline.
source "$(dirname "$0")/../hosts.sh"

create_cluster 1
add_webhook 1 http://10.0.0.254/chat chat
{ on 1 tiercelctl config show && echo 'agents: {offline_after: 45s}'; } >config.yaml
on 1 tiercelctl config apply "$tmp_dir/config.yaml"

step 'join fails if the ingest port is blocked, but the host is listed'
create_host 2
on 2 ip rule add to 10.0.0.1 dport 5050 blackhole
refute join_agent 2 "$(on 1 tiercelctl agents token create) --timeout 10s"
grep 'not joined yet.*10.0.0.1:5050' join-2.out
has_agent 2 pending
raise_alert 2 spooled-alert

step 'one host reboots, one powers off, one restarts its agent and one loses it'
for number in 3 4 5 6; do
  add_agent $number
  expect has_agent $number connected
done
shut_down_host 3 reboot
shut_down_host 4 poweroff
stop_agent 5
start_agent 5
stop_agent 6
expect has_agent 6 stopped
refute doctor_reports unprotected

step 'only the unmonitored hosts are reported'
wait_until 300 has_agent 6 offline
has_agent 2 offline
has_agent 4 offline
expect doctor_reports '3 hosts unprotected'
for rule in 'agent never connected' 'agent not restarted'; do
  expect has_received chat "$rule"
  prints "$rule" on 1 tiercelctl incidents queue --output json
done
for number in 3 5; do refute has_received chat "host-$number"; done

step 'the blocked agent is degraded but ready'
on 2 curl --silent --fail localhost:8765/readyz | jq -e '.checks[] | select(.name == "uplink").state == "degraded"'

step 'the warning ends when the agents connect'
on 2 ip rule delete to 10.0.0.1 dport 5050 blackhole
start_agent 4
start_agent 6
expect has_received chat spooled-alert
expect on 1 tiercelctl cluster doctor
step passed
