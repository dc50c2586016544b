#!/usr/bin/env bash
# Stops the demo's processes and removes its files.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

stop_daemon "$demo/agent"
[ ! -e "$live" ] || run_live stop
stop_daemon "$demo/aggregator"
rm -rf "$demo"
