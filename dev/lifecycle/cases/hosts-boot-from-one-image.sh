#!/usr/bin/env bash
# Follows docs/tasks/images.md. Ten hosts boot from one image with an ephemeral token, half are
# replaced, and the token expires. Every alert names the right host, and only the token notifies.
source "$(dirname "$0")/../hosts.sh"

readonly image=10 token_seconds=150

from_docs() { extract_doc_blocks "$root/docs/tasks/images.md" test-lifecycle "$1" | sed "$2"; } # from_docs TEXT SED_SCRIPT
is_gone() { ! has_agent "$1" connected; }

boot() { # boot NUMBER
  clone_host $image "$1"
  start_agent "$1"
  raise_alert "$1" "raised-on-host-$1"
}

# The test's own alerts must not notify anyone.
sed -i s/CRITICAL/INFORMATIONAL/ rules.yaml
create_cluster 1
add_config 1 'agents: {offline_after: 45s}'
add_webhook 1 http://10.0.0.254/chat chat

step 'the image has a token and no key'
create_host $image
join_command=$(on 1 sh -c "$(from_docs 'token create' "s/90days/${token_seconds}s/")")
expires_at=$((SECONDS + token_seconds))
read -r _ token _ _ _ _ servers <<<"$join_command"
# The path has no systemctl, which would look for the agent's unit.
on $image env "PATH=$tmp_dir/bin" /bin/sh -c "$(from_docs --image "s|SERVERS|$servers|; s|TOKEN|$token|")"
refute on $image grep -r 'PRIVATE KEY' /etc/tiercel /var/lib/tiercel
: >received

step 'ten hosts boot'
for number in {11..20}; do boot "$number"; done
for number in {11..20}; do expect has_alert "raised-on-host-$number" "host-$number"; done

step 'three power off, two vanish, and five replace them'
for number in 11 12 13; do
  shut_down_host $number poweroff
  ip link delete "host$number"
done
for number in 14 15; do cut_power $number; done
for number in {21..25}; do boot "$number"; done
for number in {21..25}; do expect has_alert "raised-on-host-$number" "host-$number"; done
for number in {11..15}; do wait_until 120 is_gone "$number"; done

step 'the token expires, which affects only new hosts'
wait_until $token_seconds has_received chat token
until ((SECONDS > expires_at)); do sleep 1; done
boot 26
expect grep 'the cluster refused this host' agent-26.log
for number in {16..25}; do
  has_agent "$number" connected
  refute on "$number" test -e /var/lib/tiercel/certs/agent.join
done

step 'every alert names the right host, and only the token notified anyone'
on 1 tiercelctl alerts list --rule Mark --limit 100 --output json |
  jq --slurp --exit-status 'length == 15 and all(.hostname as $host | .output | contains("raised-on-" + $host))'
refute grep -vi token received
refute grep -E 'host-(1[1-9]|2[0-5])' received
step passed
