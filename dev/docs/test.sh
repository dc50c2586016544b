#!/usr/bin/env bash
# Lints the docs, builds the book, and runs the code blocks tagged `test` against an aggregator. The
# examples use the default ports, so this runs in its own network namespace. Set TIERCEL_BIN_DIR to
# choose the binaries.
set -euo pipefail
if [ "${1:-}" != isolated ]; then
  # Skip the user namespace for root, which would lose access to other users' home directories.
  [ "$(id -u)" -ne 0 ] || exec unshare --net "$0" isolated
  exec unshare --map-root-user --net "$0" isolated
fi
root=$(realpath "$(dirname "$0")/../..")
source "$root/dev/shell.sh"
PATH=${TIERCEL_BIN_DIR:-$root/target/debug}:$PATH:$root/.tools/mdbook/bin

start_aggregator() {
  local ca=$PWD/CA_DIRECTORY
  ip link set lo up
  tiercel-certs init --dir "$ca"
  tiercel-certs issue aggregator one --dir "$ca"
  tiercel-certs issue client admin --role admin --dir "$ca"
  cat >aggregator.yaml <<END
data_dir: $PWD/data
tls: {ca_file: $ca/ca.pem, cert_file: $ca/aggregator-one.pem, key_file: $ca/aggregator-one.key}
listen: {ingest: 127.0.0.1:5050, raft: 127.0.0.1:5051}
cluster: {bootstrap: true}
END
  setpriv --pdeathsig KILL tiercel-aggregator run --config aggregator.yaml --log-level error &
  export TIERCEL_SERVER=https://localhost:2802 TIERCEL_CA=$ca/ca.pem XDG_CONFIG_HOME=$PWD
  export TIERCEL_CERT=$ca/client-admin.pem TIERCEL_KEY=$ca/client-admin.key
  wait_until 60 curl --silent --show-error --fail-with-body http://127.0.0.1:2801/readyz

  # The migration tutorial applies this setting in a block that isn't run.
  wait_until 60 tiercelctl config show
  { tiercelctl config show && echo 'http_input: {allow_unauthenticated: true}'; } | tiercelctl config apply -
}

# Creates the files that the manual assumes the reader already has.
create_files() {
  cat "$root"/detection/rules/{00-lists-macros,03-declarations,04-exemptions,05-common-macros}.yaml >falco_rules.yaml
  cp "$root/detection/rules/10-credentials.yaml" falco_rules.local.yaml
  cp "$root/tests/operations/import/falcosidekick.yaml" config.yaml
  cp "$root/tests/support/shadow.tcap" work.tcap
  openssl rand -hex 16 >falco-token
  mkdir rules.d gpu.d
  echo '- {rule: Netcat, desc: x, condition: evt.type = execve and proc.name = nc, output: x, priority: NOTICE}' >rules.d/own.yaml
  echo '- {rule: Netcat, enabled: false, override: {enabled: replace}}' >gpu.d/pool.yaml
}

tmp_dir=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$tmp_dir"' EXIT
cd "$tmp_dir"
python3 "$root/dev/docs/check.py"
"$root/.tools/bin/python3" -B "$root/dev/docs/reference.py" --check
if command -v mdbook >/dev/null; then
  mdbook build "$root/docs" --dest-dir "$tmp_dir/book"
else
  skip 'mdbook is not installed'
fi
start_aggregator
create_files
# Run chapters in book order, because they can depend on files created by earlier chapters.
mapfile -t chapters < <(sed -n "s|.*](\(.*\))$|$root/docs/\1|p" "$root/docs/SUMMARY.md" |
  xargs -d '\n' grep -lx '```sh test')
for chapter in "${chapters[@]}"; do
  step "$chapter"
  # Strip one-time login links from the output.
  run_doc_blocks "$chapter" test | sed '/#link=/d'
done
