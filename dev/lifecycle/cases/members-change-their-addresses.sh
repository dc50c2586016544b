#!/usr/bin/env bash
# A leader and a follower move without a restart, and a stale `external_url` is reported.
source "$(dirname "$0")/../hosts.sh"

create_cluster 3

for number in 1 2; do
  step "member $number moves"
  move_host $number 10.0.0.2$number
  on $number tiercelctl cluster update $number --address 10.0.0.2$number
  expect on 3 tiercelctl cluster wait
  expect on 3 tiercelctl cluster doctor
done
prints https://10.0.0.21:2802 on 3 tiercelctl config show

step 'a member that has moved finds a leader that was elected in the meantime'
expect on 1 tiercelctl cluster transfer-leadership 1
move_host 2 10.0.0.32
expect on 1 tiercelctl cluster transfer-leadership 3
on 2 tiercelctl cluster update 2 --address 10.0.0.32
expect on 3 tiercelctl cluster wait

step 'removing the member behind external_url is reported'
prints 'points to the removed member' on 3 tiercelctl cluster remove 1
expect doctor_reports '`external_url` points to 10.0.0.21:2802' 3
step passed
