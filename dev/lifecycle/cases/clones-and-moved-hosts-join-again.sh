#!/usr/bin/env bash
# A clone or renamed host reports that it has another host's name, and `join` really fixes that.
# `join` changes nothing on an enrolled host, and moves a host only once its agent is stopped.
source "$(dirname "$0")/../hosts.sh"

new_command() { on "$1" tiercelctl agents token create; } # new_command MEMBER
has_saved_token() { on "$1" test -e /var/lib/tiercel/certs/agent.join; }

create_cluster 1
add_webhook 1 http://10.0.0.254/chat chat
add_agent 2
refute has_saved_token 2

step 'repeating join changes nothing, even during an outage'
join_command=$(new_command 1)
pid=${agent_pids[2]}
join_agent 2 "$join_command"
grep -x 'already joined as host-2' join-2.out
stop 1
refute join_agent 2 "$join_command --timeout 1s"
start 1
join_agent 2 "$join_command"
grep -x 'already joined as host-2' join-2.out
[ "${agent_pids[2]}" = "$pid" ] || fail 'the agent was restarted'
refute has_saved_token 2

step 'an enrolled host cannot become an image'
expect_failure 'an image must not contain .*agent.pem' on 2 sh -c "$join_command --image"

step 'a clone keeps its identity and reports the mismatch'
shut_down_host 2 poweroff
clone_host 2 3
start_agent 3
raise_alert 3 before-the-join
expect has_alert before-the-join host-2
mismatch='this host is named host-3, but its alerts are reported as host-2'
expect_failure "$mismatch" on 3 tiercel-agent check
expect has_received chat "$mismatch"
doctor_reports "$mismatch"

step 'join gives the clone its own name, with the token that was never used'
join_agent 3 "$join_command"
grep -x 'joined as host-3' join-3.out
raise_alert 3 after-the-join
expect has_alert after-the-join host-3
on 3 tiercel-agent check

step 'a renamed host reports the mismatch, unless only its domain changed'
on 3 hostname host-3.example.org
on 3 tiercel-agent check
on 3 hostname renamed
stop_agent 3
start_agent 3
expect prints 'this host is named renamed' on 1 tiercelctl agents show host-3
join_agent 3 "$(new_command 1)"
grep -x 'joined as renamed' join-3.out

step "another cluster's command moves a host once its agent is stopped"
create_host 9
on 9 tiercel-aggregator init >/dev/null
start 9
expect on 9 tiercelctl cluster wait
join_command=$(new_command 9)
expect_failure 'connected to another cluster' on 3 sh -c "$join_command"
stop_agent 3
join_agent 3 "$join_command"
raise_alert 3 after-the-move
expect has_alert after-the-move renamed 9
refute has_alert after-the-move renamed 1
refute on 3 grep -F 10.0.0.1: /etc/tiercel/agent.yaml /var/lib/tiercel/spool/members
step passed
