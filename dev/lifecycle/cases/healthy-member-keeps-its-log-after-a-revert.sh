#!/usr/bin/env bash
# After an undetected revert, the only member that has some acked alerts exits with code 3 and says
# why. Following its advice brings the alerts back.
source "$(dirname "$0")/../hosts.sh"

readonly data=/var/lib/tiercel/aggregator
readonly reason='the other members lack committed log entries that member 1 has'

as_service() { on 1 setpriv --reuid tiercel --regid tiercel --init-groups "$@"; }

create_cluster 3
open_http_input
stop 3
on 3 cp -a $data $data.copy
start 3
on 1 tiercelctl cluster wait --timeout 1m

stop 2
for number in {1..10}; do
  expect post_alert 1 "before-$number"
done
expect prints before-10 on 1 tiercelctl alerts list
stop 1 KILL
stop 3 KILL

on 3 sh -ec "rm -r $data; mv $data.copy $data"
launch 2
start 3
for number in {1..3}; do
  expect post_alert 2 "after-$number"
done
expect prints after-3 on 2 tiercelctl alerts list

# Restarting the member changes nothing.
for _ in 1 2; do
  code=0
  as_service timeout 60 tiercel-aggregator run >restart.log 2>&1 || code=$?
  [ $code = 3 ] || fail "member 1 exited with code $code"
  grep -F "$reason" restart.log
done
doctor_reports "$reason" 2
doctor_reports "$reason" 3

stop 2 KILL
stop 3 KILL
as_service tiercel-aggregator recover --force-new-cluster --lost-members 2,3
start 1
for number in {1..10}; do
  expect prints "before-$number" on 1 tiercelctl alerts list
done
