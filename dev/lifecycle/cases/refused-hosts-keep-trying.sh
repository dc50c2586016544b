#!/usr/bin/env bash
# A host whose name is still taken keeps detecting, and gets in without help once the name is free.
# A join command survives the loss of a member.
source "$(dirname "$0")/../hosts.sh"

join_as_replacement() { # join_as_replacement NUMBER OLD_NUMBER
  create_host "$1"
  on "$1" hostname "host-$2"
  refute join_agent "$1" "$join_command --timeout 10s"
  grep 'not joined yet: .*the cluster refused this host: .*already connected' "join-$1.out"
  refute grep -F '{"' "join-$1.out"
  [ "$(on "$1" stat --format %a /var/lib/tiercel/certs/agent.join)" = 600 ] || fail 'the token is exposed'
  raise_alert "$1" "while-$1-was-refused"
}

create_cluster 3
add_config 1 'agents: {offline_after: 45s}'
join_command=$(on 1 tiercelctl agents token create --uses 3)
add_agent 4
add_agent 5

step 'one host is replaced after it loses power, and one while it still runs'
cut_power 4
join_as_replacement 14 4
join_as_replacement 15 5
shut_down_host 5 poweroff
wait_until 120 has_alert while-14-was-refused host-4
expect has_alert while-15-was-refused host-5
for number in 14 15; do refute on $number test -e /var/lib/tiercel/certs/agent.join; done

step 'a host joins while the first member is down'
stop 1 KILL
create_host 6
join_agent 6 "$join_command"
expect has_agent 6 connected 2
step passed
