#!/usr/bin/env bash
# Tests `tiercel-aggregator init`, `join --server` and `tiercelctl receiver add` on three hosts
# without systemd. dev/packages/test-tutorials.sh does the same with packages and systemd, but takes
# much longer.
source "$(dirname "$0")/hosts.sh"

check_reports() { on "$1" tiercel-aggregator check 2>&1 | grep -F "$2"; } # check_reports NUMBER TEXT
changes() { on 1 tiercelctl config history && on 1 tiercelctl cluster audit; }

expect_no_change() { # expect_no_change COMMAND...
  local before output
  before=$(changes)
  output=$("$@" 2>&1) || fail "$*: $output"
  grep '^already ' <<<"$output" || fail "$*: $output"
  diff <(echo "$before") <(changes)
}

for number in 1 2 3; do create_host $number; done

step 'a failed init leaves nothing behind, and a second init changes nothing'
on 1 timeout 300 python3 -c 'import os, socket, time
listener = socket.create_server(("", 5050)); print(os.getpid(), flush=True); time.sleep(300)' >listener &
expect test -s listener
expect_failure 'failed to listen on .*5050' on 1 tiercel-aggregator init
kill "$(cat listener)"
on 1 sh -c 'umask 077; tiercel-aggregator init' >init.txt
start 1
expect prints api on 1 tiercelctl config owner
expect_no_change on 1 tiercel-aggregator init --address 10.0.0.1
expect_failure 'tiercelctl cluster update' on 1 tiercel-aggregator init --address 10.0.0.9

step 'the login link and token printed by init work'
link=$(sed -n 's|^ *https://10.0.0.1:2802/login#link=||p' init.txt)
on 1 curl --silent --show-error --fail-with-body --cacert /etc/tiercel/certs/ca.pem --output /dev/null \
  --header 'Content-Type: application/json' --data "{\"link\": \"$link\", \"password\": \"$RANDOM correct horse\"}" \
  https://10.0.0.1:2802/api/v1/session/link
key=$(on 1 tiercelctl rules keygen "$tmp_dir/rules.key")
join_agent 2 "$(grep 'tiercel-agent join' init.txt) --rules-key $key"
on 2 grep -F "$key" /etc/tiercel/agent.yaml
on 2 tiercel-agent check
other_key=$(on 1 tiercelctl rules keygen "$tmp_dir/other.key")
expect_failure 'will not be modified' on 2 sh -c "$(grep 'tiercel-agent join' init.txt) --rules-key $other_key"

step 'a receiver gets a test alert, and a wrong secret can be replaced'
add_webhook 1 http://10.0.0.254/first-secret chat
has_received first-secret 'Test alert for receiver chat'
expect_no_change add_webhook 1 http://10.0.0.254/first-secret chat
expect_failure 'run the command again' add_webhook 1 http://10.0.0.254:9/ pager --priority critical
add_webhook 1 http://10.0.0.254/second-secret pager --priority critical

step 'adding a user again keeps the password'
echo 'first correct horse' >first-password
echo 'second correct horse' >second-password
on 1 tiercelctl user add ada --password-file "$tmp_dir/first-password"
expect_no_change on 1 tiercelctl user add ada --password-file "$tmp_dir/second-password"
expect_failure 'tiercelctl user update' on 1 tiercelctl user add ada --role admin

step 'an interrupted join leaves no key behind'
join_command=$(on 1 tiercelctl cluster add 10.0.0.3)
on 3 ip rule add dport 5051 prohibit
expect_failure interrupted on 3 sh -c "${join_command/tiercel-aggregator/timeout 5 tiercel-aggregator}"
on 3 ip rule delete dport 5051 prohibit
on 3 test ! -e /etc/tiercel/certs/ca.key
on 1 tiercelctl cluster remove 10.0.0.3
expect_failure 'unknown, used or expired' on 3 sh -c "$join_command"

step 'two members join, and each token works once'
for number in 2 3; do
  join_command=$(on 1 tiercelctl cluster add 10.0.0.$number)
  on $number sh -c "$join_command"
  start $number
  on $number tiercelctl cluster promote 10.0.0.$number --wait --timeout 1m
  [ $number = 3 ] || expect_failure 'unknown, used or expired' on 3 sh -c "$join_command"
done
on 1 tiercelctl cluster audit | grep -F 'fetch cluster keys'
expect_no_change on 1 tiercelctl cluster add 10.0.0.3
expect_no_change on 3 sh -c "$join_command"
expect_no_change on 1 tiercelctl cluster promote 10.0.0.3
expect_failure 'different member' on 2 sh -c "$join_command"

step 'a rotation keeps the settings, reaches a member that was down, and survives an older file'
add_webhook 1 http://10.0.0.254/first-secret chat headers.x-team=red --no-test
on 1 tiercelctl config show >before.yaml
stop 3
expect add_webhook 2 http://10.0.0.254/rotated-secret chat --no-test
on 1 tiercelctl config show | diff before.yaml -
on 1 tiercelctl cluster audit | grep 'rotate secret.*chat-url'
grep -v '^version:' before.yaml >git.yaml
expect_no_change on 1 tiercelctl config apply "$tmp_dir/git.yaml"
start 3
expect on 3 grep -F rotated-secret /var/lib/tiercel/aggregator/secrets/chat-url
old_deliveries=$(grep -c first-secret received)
on 3 tiercelctl receiver test chat
grep -q rotated-secret received
[ "$(grep -c first-secret received)" = "$old_deliveries" ] || fail 'a member used the old secret'

step 'a member that cannot get a rotated secret says so'
stop 3
expect add_webhook 1 http://10.0.0.254/lost-secret chat --no-test
expect on 2 grep -F lost-secret /var/lib/tiercel/aggregator/secrets/chat-url
for number in 1 2; do
  on $number sh -c 'grep -l lost-secret /var/lib/tiercel/aggregator/secrets/.revisions/* | xargs rm'
done
start 3
expect doctor_reports 'failed to update the secret' 3
add_webhook 1 http://10.0.0.254/lost-secret chat --no-test
expect on 3 grep -F lost-secret /var/lib/tiercel/aggregator/secrets/chat-url

step 'secrets reach every member, even one that was down, and never appear in logs or backups'
stop 3
add_webhook 2 http://10.0.0.254/third-secret desk
start 3
expect on 3 tiercelctl receiver test desk
for receiver in chat pager; do on 3 tiercelctl receiver test $receiver; done
on 1 tiercelctl cluster backup "$tmp_dir/backup"
[ "$(stat --format %a backup)" = 600 ] || fail 'the backup is readable by other users'
on 1 tiercelctl config show >config.yaml
! grep -e -secret backup config.yaml ./*.log || fail 'a secret leaked'
expect on 1 tiercelctl cluster doctor

step 'concurrently added receivers are all saved'
for number in 1 2 3; do
  wait_until 60 add_webhook $number http://10.0.0.254/ "parallel-$number" --no-test &
  pids+=($!)
done
for pid in "${pids[@]}"; do wait "$pid"; done
on 1 tiercelctl config show >config.yaml
[ "$(grep -c 'name: parallel-' config.yaml)" = 3 ] || fail 'a receiver was lost'

step 'removing a receiver removes its route, but the default receiver cannot be removed'
on 1 tiercelctl receiver remove parallel-1
on 1 tiercelctl route list >routes
! grep parallel-1 routes || fail 'the route was not removed'
expect_failure 'receiver.*log' on 1 tiercelctl receiver remove log

step 'unrouted receivers and unreadable secrets are reported'
on 1 tiercelctl config show >config.yaml
sed 's/^receivers:$/&\n  - {name: forgotten, stdout: {}}/' config.yaml | on 1 tiercelctl config apply -
expect doctor_reports 'receiver `forgotten` gets no alerts because no route reaches it'
expect check_reports 3 'receiver `forgotten` gets no alerts because no route reaches it'
stop 3
on 3 sh -c 'chown root /var/lib/tiercel/aggregator/secrets/*'
expect_failure 'secrets/[a-z0-9-]*-url: Permission denied' on 3 tiercel-aggregator check
on 3 sh -ec 'echo http://10.0.0.254/ >/etc/tiercel/secrets/url; chmod 600 /etc/tiercel/secrets/url
  echo "route: {receiver: a}
receivers: [{name: a, webhook: {url_file: /etc/tiercel/secrets/url}}]" >/etc/tiercel/shared.yaml
  echo "cluster: {config_file: /etc/tiercel/shared.yaml}" >>/etc/tiercel/aggregator.yaml'
expect_failure 'secrets/url: Permission denied' on 3 tiercel-aggregator check

step 'the initial member does not bootstrap a second cluster after losing its disk'
stop 1
on 1 sh -c 'rm -r /var/lib/tiercel/aggregator/*'
expect_failure 'bootstrapping is disabled' on 1 timeout 30 tiercel-aggregator run
step passed
