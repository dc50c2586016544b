#!/usr/bin/env bash
# Usage: fuzz.sh SECONDS [TARGET...]
# Runs each fuzz target (by default, all of them) in turn. Exits with 1 if any target crashes.
# Corpora and crashes are stored next to the targets. Some corpora are seeded from the Falco test
# data in TIERCEL_COMPAT_DIR (default: .compat-data), if that directory exists.
set -euo pipefail

readonly seconds=${1:?usage: fuzz.sh SECONDS [TARGET...]}
shift
readonly root=$(cd "$(dirname "$0")/.." && pwd)
readonly data=${TIERCEL_COMPAT_DIR:-$root/.compat-data}
# The sanitizer needs unstable compiler flags. This enables them on a stable toolchain.
export RUSTC_BOOTSTRAP=1

# Long enough for realistic inputs, but short enough for a few hundred runs per second.
declare -A input_bytes_max=([condition]=4096 [config]=8192 [rule_file]=16384
  [dns]=4096 [output]=4096 [scap]=16384)

say() { printf 'fuzz: %s\n' "$*"; }

seed_corpus() { # seed_corpus TARGET CORPUS
  if [ "$1" = config ]; then
    cp "$root"/deploy/config/{aggregator,shared}.yaml "$2"
    # Extract the documented example for each receiver type.
    awk -v corpus="$2" '/^```$/ { file = "" } file { print >file }
      /^```yaml/ { file = corpus "/" NR; print "route: {receiver: example}\nreceivers:" >file }' \
      "$root/docs/reference/receivers.md"
  fi
  [ -d "$data" ] || return 0
  case $1 in
    scap) find "$data" -name '*.scap' -type f -exec "$root/dev/fuzz-seeds.py" "$2" {} + ;;
    rule_file) find "$data" -name '*.yaml' -type f -size -16k -exec cp -t "$2" {} + ;;
    condition | config | dns | output) ;;
  esac
}

failed=()
for target in condition config dns rule_file output scap; do
  [ $# -eq 0 ] || [[ " $* " == *" $target "* ]] || continue
  case $target in
    config) crate=$root/aggregator/config ;;
    scap) crate=$root/node-agent ;;
    *) crate=$root/detection ;;
  esac
  corpus=$crate/fuzz/corpus/$target
  mkdir -p "$corpus"
  seed_corpus "$target" "$corpus"
  say "running $target for $seconds s"
  (cd "$crate" &&
    cargo fuzz run "$target" -- -max_total_time="$seconds" -max_len="${input_bytes_max[$target]}" \
      -rss_limit_mb=1024 -malloc_limit_mb=512 -timeout=10 -print_final_stats=1) ||
    failed+=("$target")
done
[ ${#failed[@]} -eq 0 ] || {
  say "crashes found: ${failed[*]}" >&2
  exit 1
}
say "no crashes found"
