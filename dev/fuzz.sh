#!/usr/bin/env bash
# Usage: fuzz.sh SECONDS [TARGET...]
# Runs each fuzz target (by default, all of them) in turn. Exits with 1 if any target fails. A
# TARGET selects every target whose name contains it, such as `sigma` or `alerts`.
#
# The `generated_*` targets are ordinary tests; see tests/support/generate. The `dns` and `scap`
# targets mutate bytes with cargo-fuzz, and store their corpora and crashes next to their sources.
# The `scap` corpus is seeded from TIERCEL_COMPAT_DIR (default: .compat-data), if that exists.
set -euo pipefail

readonly seconds=${1:?usage: fuzz.sh SECONDS [TARGET...]}
shift
readonly root=$(cd "$(dirname "$0")/.." && pwd)
readonly data=${TIERCEL_COMPAT_DIR:-$root/.compat-data}
readonly dictionary=$root/target/fuzz-dictionary.txt
cd "$root"

say() { printf 'fuzz: %s\n' "$*"; }

run_tests() { cargo test --workspace --locked --lib --test generated --quiet -- "$@"; }

mutate_bytes() { # mutate_bytes CRATE TARGET INPUT_BYTES_MAX
  # The sanitizer needs unstable compiler flags, which RUSTC_BOOTSTRAP enables on a stable toolchain.
  (cd "$1" &&
    RUSTC_BOOTSTRAP=1 cargo fuzz run "$2" -- -max_total_time="$seconds" -max_len="$3" \
      -rss_limit_mb=1024 -malloc_limit_mb=512 -timeout=10 -print_final_stats=1)
}

fuzz() { # fuzz TARGET
  case $1 in
    dns) mutate_bytes detection dns 4096 ;;
    scap)
      local corpus=node-agent/fuzz/corpus/scap
      mkdir -p "$corpus"
      [ ! -d "$data" ] || find "$data" -name '*.scap' -type f -exec dev/fuzz-seeds.py "$corpus" {} +
      mutate_bytes node-agent scap 16384
      ;;
    *)
      TIERCEL_FUZZ_SECONDS=$seconds TIERCEL_FUZZ_DICTIONARY=$dictionary run_tests --nocapture "$1" |
        sed -E '/^(running [0-9]+ tests?|test result: ok.*|)$/d'
      ;;
  esac
}

generated=$(run_tests --list | sed -nE 's/^(.*::)?(generated_\w+): test$/\2/p')
targets=$(printf '%s\n' "$generated" dns scap | grep -E "$(IFS='|' && echo "$*")") || {
  say "no target matches: $*" >&2
  exit 1
}
mkdir -p target
dev/fuzz-dictionary.py >"$dictionary"

failed=()
for target in $targets; do
  say "running $target for $seconds s"
  fuzz "$target" || failed+=("$target")
done
[ ${#failed[@]} -eq 0 ] || {
  say "crashes found: ${failed[*]}" >&2
  exit 1
}
say "no crashes found"
