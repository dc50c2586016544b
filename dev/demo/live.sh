#!/usr/bin/env bash
# Usage: live.sh start SHOP_PORT INGEST_PORT STATUS_PORT
#        live.sh stop
# The part of the demo that needs root: it starts the service as `nobody`, and an agent whose capture
# and response are limited to that service's cgroup. `start` fails if this machine can't capture.
set -euo pipefail
umask 022
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
source "$root/dev/demo/shop.sh"

stop() {
  stop_daemon "$live/agent"
  stop_shop
  rm -rf "$live"
}

stop
[ "$1" = start ] || exit 0

shop_cgroup >/dev/null || fail "cgroup v2 is not mounted"
perl -MIO::Socket::INET -e 1 || fail "the service needs Perl"
report=$("$bin/tiercel-agent" doctor --config /dev/null 2>&1) || fail "$report"

trap stop EXIT
start_shop "$2"
start_agent "$live" "$3" "$4" <<YAML
capture: {scope: {cgroup: $(shop_cgroup)}}
response: {mode: enforce, targets: all, actions: [kill], manual: [kill], directory: $live/response}
YAML
trap - EXIT
