#!/usr/bin/env bash
# Tests the deb of the agent in a container of Debian 11, which has glibc 2.31 and systemd 247:
# installs it, starts its unit, and reads a protected file.
#
#   test-debian-11.sh [DIRECTORY]
#
# It tests the package in target/packages. With DIRECTORY, it packs the tiercel-agent in there instead.
set -euo pipefail
programs=${1:+$(realpath "$1")}
cd "$(dirname "$0")/../.."
source dev/shell.sh
source dev/packages/container.sh

has_alert() { inside journalctl --unit tiercel-agent | grep "Sensitive file.*$1"; }

packages=target/packages
if [ -n "$programs" ]; then
  packages=target/agent-package
  rm -rf $packages
  TIERCEL_BIN_DIR=$programs TIERCEL_PACKAGE_DIR=$packages deploy/packages/build.sh agent-deb
fi
compgen -G "$packages/tiercel-agent_*.deb" >/dev/null || fail "no packages; run 'make packages'"
start debian-11 $packages/tiercel-agent_*.deb

say 'install on Debian 11'
inside sh -c 'dpkg --install /root/tiercel-agent_*.deb' || fail 'Debian 11 refuses the package'

# systemd only warns about a setting that it does not know, and runs the agent without it.
warnings=$(inside systemd-analyze verify tiercel-agent.service 2>&1) || fail "$warnings"
! grep tiercel-agent <<<"$warnings" || fail 'systemd does not understand the whole unit'

say 'detect'
limit_capture
echo 'outputs: {stdout: {enabled: true}}' >"$root/etc/tiercel/agent.yaml"
inside systemctl start tiercel-agent
expect inside curl --fail --silent --show-error http://127.0.0.1:8765/readyz
inside systemd-run --quiet --wait -p StandardOutput=null cat /etc/shadow
expect has_alert 'cat /etc/shadow'
say 'passed'
