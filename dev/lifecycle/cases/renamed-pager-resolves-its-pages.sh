#!/usr/bin/env bash
# A renamed PagerDuty receiver is announced, and its open pages are either resolved or reported.
source "$(dirname "$0")/../hosts.sh"

# Succeeds if exactly COUNT pages were triggered and not resolved.
has_open_pages() { # has_open_pages COUNT
  jq --slurp --exit-status --argjson count "$1" '
    [.[] | select(.receiver == "pager").body] | group_by(.dedup_key)
    | map(select(last.event_action != "resolve")) | length == $count' received
}

has_no_warning() { ! doctor_reports removed_receivers; }

create_cluster 1
on 1 sh -c 'echo routing-key >/etc/tiercel/secrets/key; chmod 640 /etc/tiercel/secrets/key'
cat >shared.yaml <<'YAML'
http_input: {allow_unauthenticated: true}
route: {receiver: chat, routes: [{receiver: old-name, matchers: ["priority <= critical"]}]}
receivers:
  - {name: log, stdout: {}}
  - {name: chat, webhook: {url: "http://10.0.0.254/chat"}}
  - {name: old-name, pagerduty: {url: "http://10.0.0.254/pager", routing_key_file: /etc/tiercel/secrets/key}}
YAML
on 1 tiercelctl config apply --yes "$tmp_dir/shared.yaml"
expect prints old-name on 1 tiercelctl receiver list
post_alert 1 Intrusion
expect has_open_pages 1
incident=$(on 1 tiercelctl incidents list --output json | jq -er .id)
post_alert 1 Exfiltration other-host
expect has_open_pages 2
other_incident=$(on 1 tiercelctl incidents list --output json | jq -er .id | grep -vxF -e "$incident")

step 'the removed receiver and the remaining ones are notified despite a silence'
on 1 tiercelctl silence add 'rule = Tiercel internal: receiver removed' --comment hide
on 1 tiercelctl config show | sed s/old-name/new-name/g >shared.yaml
on 1 tiercelctl config apply --yes "$tmp_dir/shared.yaml"
for receiver in pager chat; do expect has_received $receiver 'Receiver old-name gets no more alerts'; done
expect has_open_pages 2

step 'resolving the incident resolves its page'
stop 1
start 1
expect on 1 tiercelctl incidents resolve "$incident" --classification benign
expect has_open_pages 1

step 'a page that cannot be resolved is reported'
on 1 ip route add prohibit 10.0.0.254
on 1 tiercelctl incidents resolve "$other_incident" --classification benign
expect doctor_reports 'removed receiver `old-name` has dead letters'
on 1 tiercelctl dead-letters discard --receiver old-name
expect has_no_warning
