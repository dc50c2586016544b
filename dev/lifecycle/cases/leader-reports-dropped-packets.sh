#!/usr/bin/env bash
# A leader whose packets are silently dropped delivers through a follower and reports it.
source "$(dirname "$0")/../hosts.sh"

create_cluster 3
blocked=$(leader 1)

# With this timeout, one failed connection leaves a follower too little time under the same claim.
cat >shared.yaml <<'YAML'
http_input: {allow_unauthenticated: true}
route: {receiver: chat}
receivers: [{name: chat, webhook: {url: "http://10.0.0.254/chat", timeout: 30s}}]
YAML
on 1 tiercelctl config apply --yes "$tmp_dir/shared.yaml"

# No interface has this MAC address.
on "$blocked" ip neighbor replace 10.0.0.254 lladdr 02:00:00:00:00:01 dev eth0
post_alert 1 'Behind a firewall'
expect has_received chat 'Behind a firewall'
expect doctor_reports "10.0.0.$blocked cannot reach \`chat\`"
