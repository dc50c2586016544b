#!/usr/bin/env bash
# Stops the demo. Leaves the certificates, spool and logs in .demo.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

[ -d "$demo/run" ] || {
  say "nothing to stop"
  exit 0
}
stop_all
say "logs are in $demo/log; delete $demo to remove all data"
