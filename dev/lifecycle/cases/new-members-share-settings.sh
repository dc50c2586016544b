#!/usr/bin/env bash
# Retention, backups and the HTTP input's token outlive the first member. Requires libfaketime.
source "$(dirname "$0")/../hosts.sh"

libraries=(/usr/lib/*/faketime/libfaketimeMT.so.1)
clock=("LD_PRELOAD=${libraries[0]}" "FAKETIME_TIMESTAMP_FILE=$tmp_dir/clock"
  FAKETIME_CACHE_DURATION=1 FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_DISABLE_SHM=1)

# These commands use the fake clock, so that they agree on when certificates are valid. `setpriv`
# must not, because the service user couldn't open the semaphore that libfaketime creates as root.
ctl() { on "$1" "${clock[@]}" tiercelctl "${@:2}"; } # ctl NUMBER ARGUMENT...

join_member() { # join_member NUMBER EXISTING_MEMBER
  create_host "$1"
  on "$1" "${clock[@]}" sh -c "$(ctl "$2" cluster add "10.0.0.$1")"
  launch "$1" "${clock[@]}"
  expect ctl "$1" cluster status
  ctl "$1" cluster promote "10.0.0.$1" --wait --timeout 1m
}

go_to_day() { # go_to_day DAY MEMBER
  echo "+$1d" >clock.new
  mv clock.new clock
  sleep 2 # for libfaketime's cache
  expect ctl "$2" cluster confirm-time
}

has_alerts() { [ "$(ctl "$1" alerts list --since 500d --limit 100 --rule Old | grep -c ' web-')" = 30 ]; }
has_backup_since() {
  for number in 2 3 4; do on $number find /var/backups/tiercel -name '*.backup' -newer "$tmp_dir/$1"; done | grep .
}

echo +0 >clock
create_cluster 1
open_http_input
stop 1
start 1 "${clock[@]}"
expect ctl 1 cluster wait
for number in {1..30}; do post_alert 1 Old "web-$number"; done
# An unresolved incident would keep its alerts regardless of retention.
for id in $(ctl 1 incidents list --condition 'rule = Old' --limit 100 --output json | jq -r .id); do
  ctl 1 incidents resolve --classification benign "$id"
done
ctl 1 config show | sed '/^http_input:/d' | ctl 1 config apply --yes -
add_config 1 "history: {retention_time: 365days}
backup: {interval: 1m, directory: /var/backups/tiercel, keep: 14, include_history: true}
http_input: {token_file: $(echo 0123456789abcdef | ctl 1 config add-secret falco-token)}"
expect_failure 'invalid token' post_alert 1 Forged

step 'a restart and new members keep alerts past the default retention'
go_to_day 40 1
stop 1
launch 1 "${clock[@]}"
expect ctl 1 cluster wait
for number in 2 3; do join_member $number 1; done
for number in 1 2 3; do expect has_alerts $number; done

step 'the settings outlive the first member'
stop 1 KILL
expect ctl 2 cluster remove 10.0.0.1
join_member 4 2
touch replaced
go_to_day 330 2
expect has_backup_since replaced
for number in 2 3 4; do expect has_alerts $number; done
expect_failure 'invalid token' post_alert 4 Forged
post_json 4 http://falco:0123456789abcdef@127.0.0.1:2801/ '{"rule": "New", "priority": "Notice"}'

step 'the cluster reports the end of its backups'
ctl 2 config show | sed '/^backup:/d' | ctl 2 config apply -
expect prints 'scheduled backups ended' ctl 2 cluster doctor
step passed
