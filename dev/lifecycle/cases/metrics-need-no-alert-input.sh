#!/usr/bin/env bash
# After `init`, the HTTP input is disabled. The metrics are private, and can be exposed without
# accepting alerts.
source "$(dirname "$0")/../hosts.sh"

create_cluster 1
prints tiercel_aggregator_raft_has_leader on 1 curl --silent http://127.0.0.1:2804/metrics
refute curl --silent --noproxy '*' http://10.0.0.1:2804/metrics

step 'local users can read probes and metrics, but cannot post alerts'
expect_failure 'the HTTP input is disabled' post_alert 1 Forged
for path in healthz readyz metrics; do
  expect on 1 curl --silent --fail "http://127.0.0.1:2801/$path"
done

step 'expose the metrics listener'
on 1 sed -i 's/127.0.0.1:2804/[::]:2804/' /etc/tiercel/aggregator.yaml
stop 1
start 1
prints tiercel_aggregator_raft_has_leader curl --silent --noproxy '*' http://10.0.0.1:2804/metrics
for url in 2804/ 2804/metrics 2801/; do
  refute curl --silent --fail --noproxy '*' --data '{"rule": "Forged"}' "http://10.0.0.1:$url"
done

step 'requiring client certificates enables the input'
certs=/etc/tiercel/certs
on 1 tee -a /etc/tiercel/aggregator.yaml <<YAML
http_input_tls: {cert_file: $certs/member.pem, key_file: $certs/member.key, client_ca_file: $certs/ca.pem}
YAML
stop 1
start 1
post_over_tls() {
  on 1 curl --silent --show-error --fail-with-body --cacert $certs/ca.pem \
    --data '{"rule": "Hello", "priority": "Notice"}' "$@" https://localhost:2801/
}
post_over_tls --cert $certs/member.pem --key $certs/member.key
refute post_over_tls
