#!/usr/bin/env bash
# A member that is still copying a rotated secret doesn't report a successful test of the old one.
source "$(dirname "$0")/../hosts.sh"

count_tests() { has_received "$1" 'test notification' | wc -l || true; } # count_tests URL_PATH
reaches_all_members() { [ "$(on 3 tiercelctl receiver test chat | grep -c 'delivered a test')" = 3 ]; }

create_cluster 3
expect on 1 tiercelctl cluster transfer-leadership 10.0.0.3
add_webhook 3 http://10.0.0.254/old chat
expect reaches_all_members

step 'member 2 asks member 1 for the new secret first, and member 1 hangs'
: >received
kill -STOP "${aggregator_pids[1]}"
add_webhook 3 http://10.0.0.254/new chat | tee test.txt
kill -CONT "${aggregator_pids[1]}"
[ "$(count_tests old)" = 0 ] || fail 'a member tested the old secret'
[ "$(count_tests new)" = "$(grep -c 'delivered a test' test.txt)" ] || fail 'a result is wrong'

step 'all members catch up'
expect reaches_all_members
[ "$(count_tests old)" = 0 ] || fail 'a member tested the old secret'
step passed
