#!/usr/bin/env bash
# The metrics are private after `init`, and can be exposed without accepting alerts.
source "$(dirname "$0")/../hosts.sh"

create_cluster 1
prints tiercel_aggregator_raft_has_leader on 1 curl --silent http://127.0.0.1:2804/metrics
refute curl --silent --noproxy '*' http://10.0.0.1:2804/metrics

step 'expose the metrics listener'
on 1 sed -i 's/127.0.0.1:2804/[::]:2804/' /etc/tiercel/aggregator.yaml
stop 1
start 1
prints tiercel_aggregator_raft_has_leader curl --silent --noproxy '*' http://10.0.0.1:2804/metrics
for url in 2804/ 2804/metrics 2801/; do
  refute curl --silent --fail --noproxy '*' --data '{"rule": "Forged"}' "http://10.0.0.1:$url"
done
