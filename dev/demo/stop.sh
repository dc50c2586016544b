#!/usr/bin/env bash
# Stops the demo's processes and removes its files.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

stop_own_processes
[ ! -e "$live" ] || run_live stop || fail "the agent is still running as root; try again"
echo "The demo has stopped, and its files are removed. The build remains in target."
