#!/usr/bin/env bash
# One command moves a cluster's only member, and a restore or recovery doesn't undo the move.
source "$(dirname "$0")/../hosts.sh"

as_service_user() { on 1 setpriv --reuid tiercel --regid tiercel --init-groups "$@"; }
join_again() { join_agent "$1" "$(on 1 tiercelctl agents token create)"; }

create_cluster 1
add_agent 2
expect has_agent 2 connected

step 'doctor names the dead address, and one command replaces it'
move_host 1 10.0.0.21
doctor_reports '10.0.0.1:5050, is unreachable'
on 1 tiercelctl cluster update 1 --address 10.0.0.21
prints https://10.0.0.21:2802 on 1 tiercelctl config show
refute doctor_reports 'is unreachable'
refute on 1 grep -rF 10.0.0.1 /etc/tiercel

step 'join moves an agent, and fails if the address does not work'
join_command=$(on 1 tiercelctl agents token create)
refute join_agent 2 "${join_command/10.0.0.21:/10.0.0.254:} --timeout 5s"
join_again 2
on 2 grep -F 'aggregators: ["10.0.0.21:5050"]' /etc/tiercel/agent.yaml
raise_alert 2 after-the-move
expect prints after-the-move on 1 tiercelctl alerts list --output json

step 'a restore keeps the new address'
on 1 tiercelctl cluster backup /var/lib/backup
stop 1
on 1 sh -ec 'chown tiercel /var/lib/backup; rm -r /var/lib/tiercel/aggregator/*'
as_service_user tiercel-aggregator restore --resume /var/lib/backup
start 1
expect on 1 tiercelctl cluster wait
create_host 3
join_again 3
on 3 grep -F 'aggregators: ["10.0.0.21:5050"]' /etc/tiercel/agent.yaml

step 'a recovery can change the address'
stop 1
move_host 1 10.0.0.31
as_service_user tiercel-aggregator recover --force-new-cluster --address 10.0.0.31
start 1
expect on 1 tiercelctl cluster wait
join_again 3
on 3 grep -F 'aggregators: ["10.0.0.31:5050"]' /etc/tiercel/agent.yaml
doctor_reports '`external_url` points to 10.0.0.21:2802'
step passed
