#!/usr/bin/env bash
# Tests the agent's .deb in a Debian 11 container (glibc 2.31, systemd 247): installs it, starts the
# service, and reads a sensitive file.
#
#   test-debian-11.sh [DIRECTORY]
#
# Uses the package in target/packages, or builds one from the tiercel-agent binary in DIRECTORY.
set -euo pipefail
bin_dir=${1:+$(realpath "$1")}
cd "$(dirname "$0")/../.."
source dev/shell.sh
source dev/packages/container.sh

has_alert() { inside journalctl --unit tiercel-agent | grep "Sensitive file.*$1"; }

packages=target/packages
if [ -n "$bin_dir" ]; then
  packages=target/agent-package
  rm -rf $packages
  TIERCEL_BIN_DIR=$bin_dir TIERCEL_PACKAGE_DIR=$packages deploy/packages/build.sh agent-deb
fi
compgen -G "$packages/tiercel-agent_*.deb" >/dev/null || fail "no packages; run 'make packages'"
start debian-11 $packages/tiercel-agent_*.deb

say 'install on Debian 11'
inside sh -c 'dpkg --install /root/tiercel-agent_*.deb' || fail 'failed to install the package'

# systemd ignores unknown settings with only a warning, so check for warnings explicitly.
warnings=$(inside systemd-analyze verify tiercel-agent.service 2>&1) || fail "$warnings"
! grep tiercel-agent <<<"$warnings" || fail 'the unit has settings that systemd does not support'

say 'detect a sensitive file read'
limit_capture
echo 'outputs: {stdout: {enabled: true}}' >"$root/etc/tiercel/agent.yaml"
inside systemctl start tiercel-agent
expect inside curl --fail --silent --show-error http://127.0.0.1:8765/readyz
inside systemd-run --quiet --wait -p StandardOutput=null cat /etc/shadow
expect has_alert 'cat /etc/shadow'

say 'tell the agent why it is stopping'
inside systemctl stop tiercel-agent
inside grep 'tiercel-agent.service *stop' /run/tiercel-agent/jobs
say 'passed'
