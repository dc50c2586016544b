#!/usr/bin/env bash
# Neither a viewer nor an API token can obtain the CA key, and every handover raises an alert.
source "$(dirname "$0")/../hosts.sh"

readonly member='{"name": "x", "raft": "x.test:5051", "ingest": "x.test:5050"}'

api() { # api PATH [CURL_ARGUMENT...]
  curl --silent --show-error --fail-with-body --noproxy '*' --cacert ca.pem \
    --header 'Content-Type: application/json' "${@:2}" "https://10.0.0.1:2802/api/v1/$1"
}
api_as() { api "${@:2}" --oauth2-bearer "$(cat "$1.token")"; } # api_as ROLE PATH [CURL_ARGUMENT...]
fetch_keys() { api cluster/keys --data "{\"token\": \"$1\"}"; }
secret_in() { grep -oP '^ *echo \K[^:]+' <<<"$1"; }

create_cluster 1
add_agent 2
add_webhook 1 http://10.0.0.254/chat chat
on 1 cat /etc/tiercel/certs/ca.pem >ca.pem
for role in viewer admin; do
  on 1 tiercelctl token create $role --user admin --role $role --expires-in 1h >$role.token
done

step 'a viewer sees a join command, but none of our secrets'
join_command=$(on 1 tiercelctl cluster add 10.0.0.2)
secrets=("$(secret_in "$join_command")" "$(secret_in "$(cat init.txt)")" "$(cat admin.token)")
raise_alert 2 "sudo sh -c '$join_command'; printf %s ${secrets[*]}"
expect has_received chat 'tiercel-aggregator join'
api_as admin alerts --data "$(jq -n --arg output "forwarded ${secrets[*]}" \
  '{rule: "Forwarded", priority: "Critical", source: "syscall", output: $output}')"
expect has_received chat forwarded
for incident in $(api_as viewer incidents | jq -r '.incidents[].id'); do api_as viewer "incidents/$incident"; done >seen
api_as viewer alerts >>seen
grep -qF 'tiercel-join-***' seen
for secret in "${secrets[@]}"; do refute grep -qF "$secret" seen received; done

step 'an API token cannot get credentials that outlive it'
expect_failure 'not available to tokens' api_as admin cluster/members --data "$member"
expect_failure 'not available to tokens' api_as admin agent-tokens --data '{}'
expect_failure 'only encrypted backups' api_as admin cluster/backup

step 'an API token cannot redirect password links or lock root out'
expect_failure 'API tokens cannot' api_as admin cluster/members/1/addresses \
  --data '{"raft": "10.0.0.1:5051", "ingest": "x.test:5050"}'
expect_failure 'API tokens cannot' api_as admin revocations --data '{"role": "client", "name": "root.10.0.0.1"}'

step 'nobody can plant a command in an address'
expect_failure 'not a valid hostname' on 1 tiercelctl cluster update 1 --ingest 'x;id;y:5050'
expect_failure 'wildcard address' on 1 tiercelctl cluster update 1 --address 0.0.0.0

step 'a token for a preconfigured member yields no keys'
token=$(on 1 tiercelctl cluster add x --raft x.test:5051 --ingest x.test:5050)
expect_failure 'unknown, used or expired' fetch_keys "$token"

step 'a stolen token works once, and a silence does not hide the alert'
api_as admin '../v2/silences?force=true' --data '{"matchers": ["source = internal"], "endsAt": "2999-01-01T00:00:00Z"}'
for attempt in {1..8}; do
  fetch_keys "${secrets[0]}" >"attempt-$attempt" 2>&1 &
  pids+=($!)
done
wait "${pids[@]}" || true
[ "$(grep -l 'PRIVATE KEY' attempt-* | wc -l)" = 1 ] || fail 'expected exactly one handover'
expect has_received chat 'A client at 10.0.0.254 fetched the CA keys'
prints 'key handover to member' api_as viewer queue
prints 'from 10.0.0.254' api_as viewer audit

step 'the real host is told how to retry, and its handover raises another alert'
expect_failure 'tiercelctl cluster add' on 2 sh -c "$join_command"
add_member 2 1
expect has_received chat 'A client at 10.0.0.2 fetched the CA keys'
api_as viewer status | jq -e '[.joining[].name] == ["x"]'

step "a session's new token is reported despite the silence, and reaches the chat only with the manual's route"
head -c 18 /dev/urandom | base64 >password
on 1 tiercelctl user add eve --role admin --password-file "$tmp_dir/password"
api session --cookie-jar cookies --data "$(jq --raw-input '{name: "eve", password: .}' password)"
api tokens --cookie cookies --data '{"name": "unrouted"}' >/dev/null
expect prints 'User eve at 10.0.0.254 asked to create API token eve/unrouted' api_as viewer alerts

route=$(grep '^- .*sensitive request' "$root/docs/tasks/users.md")
on 1 tiercelctl config show | sed "s/^\\( *\\)routes:$/&\\n\\1  $route/" | on 1 tiercelctl config apply -
expect prints 'sensitive request' api_as viewer routes
{ on 1 tiercelctl config show && echo 'history: {retention_time: 365days}'; } >shared.yaml
api config --cookie cookies --data "$(jq --raw-input --slurp '{file: "shared.yaml", text: .}' shared.yaml)"
expect has_received chat 'User eve at 10.0.0.254 asked to change `history`'
refute has_received chat unrouted

step "disabling a user cancels their member tokens for good, and doctor lists their agent tokens"
token=$(api cluster/members --cookie cookies --data "$(jq '.needs_keys = true' <<<"$member")" | jq -r .token)
agent_token=$(api agent-tokens --cookie cookies --data '{}' | jq -r .token)
refute doctor_reports 'agent join token'
on 1 tiercelctl user update eve --disable
doctor_reports 'its creator, eve, was disabled'
create_host 3
join_agent 3 "echo $agent_token | tiercel-agent join --server 10.0.0.1:2802"
refute doctor_reports 'agent join token'
on 1 tiercelctl user update eve --enable
expect_failure 'unknown, used or expired' fetch_keys "${token%%:*}"
api_as viewer status | jq -e '.joining == []'
