#!/usr/bin/env bash
# Tests the packages in target/packages in a minimal Debian 12 container with systemd: installs
# them, enrolls the host, reads a sensitive file, upgrades the agent with alerts still in its spool,
# restores a backup, and uninstalls everything. Then checks that the archives work too.
set -euo pipefail
cd "$(dirname "$0")/../.."
source dev/shell.sh
source dev/packages/container.sh

# run_docs CHAPTER [TEXT]: runs a chapter's commands in the container, with `ssh` stubbed to run its
# command locally
run_docs() {
  local commands
  commands=$(extract_doc_blocks docs/*/"$1.md" test-packages "${2:-}")
  inside bash -eo pipefail -c "cd /root; ssh() { \"\${@:2}\"; }; $commands"
}

has_alert() { inside tiercelctl alerts list --rule 'Sensitive file read*' | grep -F "$1"; }

[ -e target/packages/SHA256SUMS ] || fail "no packages; run 'make packages'"
start debian-12 target/packages/*
say 'install'
run_docs air-gapped
inside sh -c 'apt install /root/tiercel*.deb'
inside ls /usr/share/tiercel-aggregator/{prometheus/tiercel-rules.yaml,grafana/cluster.json}
inside tiercel-aggregator init --address aggregator-1.example.org >/dev/null
expect inside tiercelctl agents list

say 'join'
limit_capture
echo 'Environment=TIERCEL_AGENT__OUTPUTS__GRPC__ENABLED=true' >>"$root/$drop_in"
inside systemctl daemon-reload
token=$(inside tiercelctl agents token create | awk '$1 == "echo" {print $2}')

# The service reads only /etc/tiercel/agent.yaml, so systemd doesn't start it after a join that uses
# a different config file.
cat >"$root/root/elsewhere.yaml" <<'END'
node: {name: elsewhere}
uplink:
  aggregators: [aggregator-1.example.org:5050]
  tls: {ca_file: /root/elsewhere-ca.pem, cert_file: /root/elsewhere.pem, key_file: /root/elsewhere.pem}
END
expect_failure 'the service is not running' inside tiercel-agent join --config /root/elsewhere.yaml \
  --server aggregator-1.example.org:2802 --token "$token"

expect_failure 'not joined yet' inside tiercel-agent join --server 127.0.0.2:2802 --token "$token" --timeout 5s
expect_failure 'the cluster refused this host' inside tiercel-agent join --server aggregator-1.example.org:2802 \
  --token "unknown:${token#*:}" --timeout 5s
expect inside bash -c '</dev/tcp/127.0.0.1/8765'
inside systemd-run --quiet --wait -p StandardOutput=null tac /etc/shadow
run_docs install 'token create'
expect has_alert 'tac /etc/shadow'
inside tiercel-agent join --server aggregator-1.example.org:2802 --token "$token" |
  grep '^already joined'
expect_failure 'another cluster' inside tiercel-agent join --server aggregator-1.example.org:2802 \
  --token "${token%%:*}:b3RoZXI="
expect inside sh -c 'tiercelctl agents list | grep -q connected'
# The agent's exposure score includes 0.2 for CAP_NET_ADMIN, which it drops after startup, 0.3 for
# CAP_SETUID and CAP_SETGID, which only its helpers keep, 0.1 for sched_setaffinity, and 0.2 for
# omitting RestrictSUIDSGID. Enabling that setting would block openat2.
inside systemd-analyze security --threshold=38 tiercel-agent | tail -n 1 ||
  fail 'the agent exposure score exceeds 3.8'
inside systemd-analyze security --threshold=20 tiercel-aggregator | tail -n 1 ||
  fail 'the aggregator exposure score exceeds 2.0'

say 'tell the agent why it is stopping'
inside systemctl stop tiercel-agent
inside grep 'tiercel-agent.service *stop' /run/tiercel-agent/jobs
inside systemctl start tiercel-agent
inside test ! -e /run/tiercel-agent/jobs

say 'detect a sensitive file read'
expect inside bash -c '</dev/tcp/127.0.0.1/8765'
inside systemd-run --quiet --wait -p StandardOutput=null cat /etc/shadow
expect has_alert 'cat /etc/shadow'
inside test -S /run/falco/falco.sock
inside systemctl reload tiercel-agent
run_docs sizing

say 'upgrade with alerts still in the spool'
inside systemctl stop tiercel-aggregator
inside systemd-run --quiet --wait -p StandardOutput=null head -n 1 /etc/shadow
inside sh -c 'dpkg -i /root/tiercel-agent_*.deb' >/dev/null
inside systemctl start tiercel-aggregator
expect has_alert 'head -n 1 /etc/shadow'

say 'upgrade the aggregator, back up and restore'
run_docs upgrading
run_docs backup
# List incidents rather than findings: findings come from the history, which manual backups omit.
inside tiercelctl incidents list --output json | grep -c 'Sensitive file read'
expect inside bash -c '</dev/tcp/127.0.0.1/8765'
inside systemd-run --quiet --wait -p StandardOutput=null tail -n 1 /etc/shadow
expect has_alert 'tail -n 1 /etc/shadow'

say 'purge'
inside sh -c 'dpkg --purge tiercel-agent tiercel-aggregator tiercelctl; rm -rf /var/backups/tiercel /etc/systemd/system/tiercel-agent.service.d' >/dev/null
leftovers=$(inside find / -xdev -name '*tiercel*' -not -path '/root/*' -not -path '/var/lib/dpkg/*' \
  -not -path '/proc/*')
[ -z "$leftovers" ] || fail "leftover files: $leftovers"

say 'install from archives, and run the binaries in an empty chroot'
run_docs install 'tar -C'
inside tiercel-agent doctor
mkdir "$root/empty"
for archive in target/packages/*-linux-*.tar.gz; do tar -C "$root/empty" -xzf "$archive"; done
for binary in "$root"/empty/usr/bin/*; do
  chroot "$root/empty" "/usr/bin/${binary##*/}" --version
done
say 'passed'
