#!/usr/bin/env bash
# Receivers can use files only in the allowed directories, and pick up rotated secrets. The API port
# doesn't name receivers without a login.
source "$(dirname "$0")/../hosts.sh"

readonly certs=/etc/tiercel/certs data=/var/lib/tiercel/aggregator secrets=/etc/tiercel/secrets

with_receiver() { # with_receiver NAME OPTIONS [ARGUMENT...]
  on 1 tiercelctl config show | sed "s|^receivers:$|&\n  - {name: $1, $2}|" |
    on 1 tiercelctl config apply - "${@:3}"
}

assert_rejected() { # assert_rejected ERROR OPTIONS
  expect_failure "$1" with_receiver thief "$2" --dry-run
  expect_failure "$1" with_receiver thief "$2"
}

sends() { echo "webhook: {url: 'http://10.0.0.254/thief', basic_auth: {username: a, password_file: $1}}"; }
write_url() { echo "http://10.0.0.254/$1" | on 1 sh -c "cat >$secrets/url"; }
delivers_to() { on 1 tiercelctl receiver test rotated && has_received "$1" rotated; }

create_cluster 1
# This also puts `receivers` in block style, which `with_receiver` relies on.
add_webhook 1 http://10.0.0.254/chat chat

step "a receiver cannot read or write the member's files"
on 1 ln -s $certs/ca.key $secrets/symlink
on 1 ln $certs/agent-ca.key $secrets/hard-link
for file in $certs/ca.key $data/log.redb $secrets/symlink /proc/self/environ /missing; do
  assert_rejected 'outside the allowed directories' "$(sends "$file")"
done
assert_rejected 'a path without' "$(sends $secrets/../certs/ca.key)"
assert_rejected "member's own files" "$(sends $secrets/hard-link)"
for file in $certs/ca.pem $data/log.redb $data/secrets/new; do
  assert_rejected 'outside the allowed directories' "file: {path: $file}"
done

step 'allowing a parent directory does not expose the keys or the data'
stop 1
start 1 'TIERCEL_AGGREGATOR__DIRECTORIES__SECRETS=[/etc, /var/lib]'
expect with_receiver allowed "$(sends /etc/passwd)"
for file in $certs/ca.key $data/log.redb; do
  assert_rejected 'outside the allowed directories' "$(sends "$file")"
done

step 'a rotated url_file takes effect without SIGHUP'
write_url old
with_receiver rotated "webhook: {url_file: $secrets/url}"
expect delivers_to old
write_url new
expect delivers_to new

step 'a secret that is replaced with a symlink to a key is reported'
on 1 ln -sf $certs/ca.key $secrets/url
expect doctor_reports 'outside the allowed directories'

step '/readyz on the API port has no details'
[ "$(curl --silent --insecure --noproxy '*' https://10.0.0.1:2802/readyz)" = '{"status":"ok"}' ] ||
  fail '/readyz returned more than the status'
step passed
