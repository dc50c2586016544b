#!/usr/bin/env bash
# Runs all fuzz targets one after the other: fuzz.sh SECONDS [TARGET...]. Exits with 1 if a target
# found a crash.
# Corpora and crashes are kept next to the targets; seeds are read from TIERCEL_COMPAT_DIR, if set.
set -euo pipefail

readonly seconds=${1:?seconds for each target}
shift
readonly root=$(cd "$(dirname "$0")/.." && pwd)
readonly data=${TIERCEL_COMPAT_DIR:-$root/.compat-data}
# The sanitizer needs unstable compiler options, which this variable enables in a stable compiler.
export RUSTC_BOOTSTRAP=1

# Maximum input length: realistic, but short enough for some hundred runs per second.
declare -A input_bytes_max=([condition]=4096 [config]=8192 [rule_file]=16384
  [dns]=4096 [output]=4096 [scap]=16384)

say() { printf 'fuzz: %s\n' "$*"; }

# Adds existing files to a corpus.
seed() { # seed TARGET CORPUS
  if [ "$1" = config ]; then
    cp "$root/deploy/config/aggregator.yaml" "$2"
    # The example of each kind of receiver.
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
  seed "$target" "$corpus"
  say "$target: $seconds s"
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
