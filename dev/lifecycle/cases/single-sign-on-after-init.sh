#!/usr/bin/env bash
# The manual's single sign-on example works after `init`, and API tokens can't change it.
source "$(dirname "$0")/../hosts.sh"

offers_sso() {
  prints 'Example SSO' on "$1" curl --silent --cacert /etc/tiercel/certs/ca.pem "https://10.0.0.$1:2802/api/v1/login"
}
with_token() {
  on 1 tiercelctl --server https://10.0.0.1:2802 --ca /etc/tiercel/certs/ca.pem --token-file "$tmp_dir/token" "$@"
}
edit_with_token() { on 1 tiercelctl config show | sed "$1" | with_token config apply -; }

create_cluster 2
add_webhook 1 http://10.0.0.254/chat chat --no-test
secret_file=$(echo client-secret | on 1 tiercelctl config add-secret sso)
example=$(sed -n '/^oidc:/,/^`/p' "$root/docs/tasks/users.md" | sed "\$d; s|SECRET_FILE|$secret_file|")

step 'in aggregator.yaml, the example is an error that says where it belongs'
on 1 cat /etc/tiercel/aggregator.yaml >wrong.yaml
printf 'external_url: https://tiercel.example.org\n%s\n' "$example" >>wrong.yaml
for text in 'external_url. belongs in' 'oidc. belongs in' 'config apply'; do
  expect_failure "$text" on 1 tiercel-aggregator check --config "$tmp_dir/wrong.yaml"
done

step 'in the shared configuration, it reaches running and new members'
refute offers_sso 2
add_config 1 "$example"
create_host 3
add_member 3 1
for number in 1 2 3; do
  expect offers_sso $number
  on $number grep -q client-secret "$secret_file"
done
on 3 tiercelctl receiver test chat

step 'a token can change routing, but not who logs in or where backups go'
on 1 tiercelctl token create ci --user admin --role admin >token
expect_failure 'tokens cannot change .oidc' with_token config rollback --yes
expect_failure 'tokens cannot change .oidc' edit_with_token s/soc-leads/everyone/
expect_failure 'tokens cannot change .external_url' edit_with_token s/10.0.0.1:2802/evil.example/
expect_failure 'tokens cannot change .backup' edit_with_token '1a backup: {directory: /var/backups/tiercel}'
expect_failure 'tokens cannot change .history' edit_with_token '1a history: {retention_time: 1s}'
expect_failure 'tokens cannot change .*owner' with_token config owner api
echo client-secret | expect_failure 'tokens cannot change the secret' with_token config add-secret sso
echo http://10.0.0.254/new | with_token config add-secret chat-url
edit_with_token '1a dedup: {window: 10m}'
step passed
