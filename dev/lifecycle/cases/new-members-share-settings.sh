#!/usr/bin/env bash
# Retention, backups and the HTTP input's token outlive the first member. Requires libfaketime.
source "$(dirname "$0")/../hosts.sh"

libraries=(/usr/lib/*/faketime/libfaketimeMT.so.1)
clock=("LD_PRELOAD=${libraries[0]}" "FAKETIME_TIMESTAMP_FILE=$tmp_dir/clock"
  FAKETIME_CACHE_DURATION=1 FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_DISABLE_SHM=1)

# Every command on the hosts uses the fake clock, so that new certificates are valid.
on() {
  nsenter --target "${host_pids[$1]}" --net --mount --uts \
    env -i "PATH=$tmp_dir/bin:/usr/sbin:/usr/bin:/bin" "${clock[@]}" "${@:2}"
}

go_to_day() { # go_to_day DAY MEMBER
  echo "+$1d" >clock.new
  mv clock.new clock
  sleep 2 # for libfaketime's cache
  expect on "$2" tiercelctl cluster confirm-time
}

has_alerts() { [ "$(on "$1" tiercelctl alerts list --since 500d --limit 100 --rule Old | grep -c ' web-')" = 30 ]; }
has_backup_since() { on "$(leader 2)" find /var/backups/tiercel -name '*.backup' -newer "$tmp_dir/$1" | grep .; }

echo +0 >clock
create_cluster 1
for number in {1..30}; do post_alert 1 Old "web-$number"; done
# An unresolved incident would keep its alerts regardless of retention.
for id in $(on 1 tiercelctl incidents list --condition 'rule = Old' --limit 100 --output json | jq -r .id); do
  on 1 tiercelctl incidents resolve --classification benign "$id"
done
add_config 1 "history: {retention_time: 365days}
backup: {interval: 1m, directory: /var/backups/tiercel, keep: 14, include_history: true}
http_input: {token_file: $(echo 0123456789abcdef | on 1 tiercelctl config add-secret)}"
expect_failure 'invalid token' post_alert 1 Forged

step 'a restart and new members keep alerts past the default retention'
go_to_day 40 1
stop 1
start 1
expect on 1 tiercelctl cluster wait
for number in 2 3; do
  create_host $number
  add_member $number 1
done
for number in 1 2 3; do expect has_alerts $number; done

step 'the settings outlive the first member'
stop 1 KILL
expect on 2 tiercelctl cluster remove 10.0.0.1
create_host 4
add_member 4 2
touch replaced
go_to_day 330 2
expect has_backup_since replaced
for number in 2 3 4; do expect has_alerts $number; done
expect_failure 'invalid token' post_alert 4 Forged
post_json 4 http://falco:0123456789abcdef@127.0.0.1:2801/ '{"rule": "New", "priority": "Notice"}'

step 'the cluster reports the end of its backups'
on 2 tiercelctl config show | sed '/^backup:/d' | on 2 tiercelctl config apply -
expect doctor_reports 'scheduled backups ended' 2
step passed
