#!/usr/bin/env bash
# Usage: update-cost-baseline.sh [RUN-DIRECTORY]
# Copies the results of a `make test-cost` run, by default the latest, to guest/cost-baseline.txt.
# Keeps the rows for kernels that the run didn't boot. Requires root to read the console logs.
set -euo pipefail

root=$(cd "$(dirname "$0")/../.." && pwd -P)
baseline=$root/dev/kernels/guest/cost-baseline.txt

fail() {
  printf 'kernels: %s\n' "$*" >&2
  exit 1
}

all_logs=("$root"/target/kernels/runs/*/cost-*.log)
logs=("${1:-${all_logs[-1]%/*}}"/cost-*.log)
[ -r "${logs[0]}" ] || fail "no results found; run 'make test-cost', then run this script as root"

for log in "${logs[@]}"; do
  grep -a -q '^guest: finished' "$log" || fail "$log: the scenario didn't finish"
  if grep -a '^guest: FAILED' "$log" | grep -v 'FAILED: baseline:'; then
    fail "$log: the results are invalid because other checks failed"
  fi
done

header=$(grep '^#' "$baseline")
rows=$(sed -n 's/\r//g; s/^guest: cost: \([0-9]\)/\1/p' "${logs[@]}" |
  awk '!/^#/ && !seen[$1, $2, $4]++' - "$baseline" | LC_ALL=C sort --stable -k 1,1V -k 2b,2)
printf '%s\n' "$header" "$rows" | tee "$baseline"
