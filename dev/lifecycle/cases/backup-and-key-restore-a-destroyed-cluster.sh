#!/usr/bin/env bash
# After all three members are destroyed, an encrypted backup and its key restore the cluster on new
# machines. Agents and receivers resume without being touched.
source "$(dirname "$0")/../hosts.sh"

readonly name=tiercel.example.org secret_file=/etc/tiercel/secrets/pager/url

point_dns_at() { printf '127.0.0.1 localhost\n10.0.0.%s %s\n' "$1" $name >dns; }
new_host() { create_host "$1" && on "$1" mount --bind "$tmp_dir/dns" /etc/hosts; }
restore() { on 4 tiercel-aggregator restore "$tmp_dir/$1" "${@:2}"; }
decrypt() { age --decrypt --identity backup.key "$1"; }

install_secret() { # install_secret NUMBER
  echo http://10.0.0.254/installed-secret | on "$1" install -D -m 640 -g tiercel /dev/stdin $secret_file
}

collect_backup() {
  on "$(leader_host)" sh -ec "cd /var/backups/tiercel
    cp ./*.backup $tmp_dir/saved.backup; cp -r ./*.history $tmp_dir/saved.history"
}
leader_host() { leader 1 | sed "s/$name/1/"; }

point_dns_at 1
for number in 1 2 3 4 5 6 9; do new_host $number; done
on 1 tiercel-aggregator init --address $name >init.txt
start 1
expect on 1 tiercelctl cluster wait
for number in 2 3; do add_member $number 1; done
join_agent 9 "$(grep 'tiercel-agent join' init.txt)"

for number in 1 2 3; do install_secret $number; done
on 1 tiercelctl receiver add pager webhook url_file=$secret_file
add_webhook 1 http://10.0.0.254/uploaded-secret chat
raise_alert 9 before-the-disaster
expect has_received uploaded-secret before-the-disaster

step 'an unencrypted backup says that it is not enough'
prints 'not enough on its own' on 1 tiercelctl cluster backup "$tmp_dir/plain.backup"
expect_failure 'has no CA keys' restore plain.backup

step 'setting the recipients raises an alert'
for key in backup other; do age-keygen -o $key.key; done
recipient=$(age-keygen -y backup.key)
on 1 tiercelctl config show >shared.yaml
echo "backup: {directory: /var/backups/tiercel, include_history: true, recipients: [$recipient]}" >>shared.yaml
on 1 tiercelctl config apply "$tmp_dir/shared.yaml"
expect has_received uploaded-secret "were changed to $recipient"
prints 'change backup recipients' on 1 tiercelctl cluster audit

step 'an API token can download an encrypted backup, which standard tools can open'
on 1 tiercelctl token create backups --user admin --role admin >token
on 2 tiercelctl --ca /etc/tiercel/certs/ca.pem --token-file "$tmp_dir/token" \
  cluster backup "$tmp_dir/manual.backup" 2>warnings
refute grep warning warnings
refute grep -e 'PRIVATE KEY' -e installed-secret manual.backup
decrypt manual.backup | tar -xO state | on 1 tiercelctl cluster verify-backup /dev/stdin

step 'all members are destroyed'
expect collect_backup
for number in 1 2 3; do
  stop $number KILL
  ip link delete host$number
done
raise_alert 9 during-the-outage

step 'a failed restore can be repeated'
expect_failure 'set --identity' restore saved.backup
expect_failure 'does not match' restore saved.backup --identity "$tmp_dir/other.key"
expect_failure "look for the cluster at $name" restore saved.backup --identity "$tmp_dir/backup.key"
point_dns_at 4
ln -s /etc/shadow saved.history/link
expect_failure 'not a regular file' restore saved.backup --identity "$tmp_dir/backup.key"
rm saved.history/link

step 'the backup and its key restore the cluster'
restore saved.backup --identity "$tmp_dir/backup.key" --resume
start 4
for path in uploaded-secret installed-secret; do expect has_received $path during-the-outage; done
prints before-the-disaster on 4 tiercelctl alerts list --output json
for file in $secret_file /etc/tiercel/certs/ca.key /var/lib/tiercel/aggregator/log.redb; do
  expect_failure 'Permission denied' on 4 setpriv --reuid 65534 --regid 65534 --clear-groups cat $file
done
expect_private_files '/etc/tiercel /var/lib /var/backups' on 4

step 'two more members join'
for number in 5 6; do
  add_member $number 4
  install_secret $number
done
raise_alert 9 after-the-restore
expect has_received uploaded-secret after-the-restore
expect on 6 tiercelctl receiver test chat
on 6 tiercelctl cluster status --output json | jq -e '[.members[] | select(.voter)] | length == 3'

step 'a host that was set up by init is told that it has the wrong CA'
new_host 8
on 8 tiercel-aggregator init --address 10.0.0.8 >/dev/null
on 8 find /var/lib/tiercel/aggregator -mindepth 1 -delete
prints "differs from the backup's CA" on 8 tiercel-aggregator restore "$tmp_dir/manual.backup" \
  --identity "$tmp_dir/backup.key" --address 10.0.0.8

step 'a forged backup cannot write outside the directories for secrets'
mkdir -p forged/secrets/etc/cron.d
echo planted >forged/secrets/etc/cron.d/planted
decrypt manual.backup >forged.tar
tar --append --file forged.tar --directory forged secrets/etc/cron.d/planted
age --recipient "$recipient" --output forged.backup forged.tar
new_host 7
prints 'planted" was not restored' on 7 tiercel-aggregator restore "$tmp_dir/forged.backup" \
  --identity "$tmp_dir/backup.key" --address 10.0.0.7
on 7 test ! -e /etc/cron.d/planted
