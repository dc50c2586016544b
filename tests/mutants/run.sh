#!/usr/bin/env bash
# Usage: run.sh [MUTANT...]
# Each patch in this directory introduces a known bug. This script applies each one to a copy of the
# source tree and runs the test named in the patch. Exits with 1 if a mutant goes undetected or a
# test fails on unmodified code.
set -euo pipefail

readonly here=$(cd "$(dirname "$0")" && pwd)
readonly root=$(cd "$here/../.." && pwd)
readonly copy=$root/target/mutants
readonly log=$copy.log
# The number of seeds to try before a mutant counts as undetected.
readonly seeds=${SEEDS:-300}
# The number of seeds that must pass without a mutant.
readonly baseline_seeds=10
export CARGO_TARGET_DIR=$root/target
source "$here/../support/copy-sources.sh"

say() { printf 'mutants: %s\n' "$*" >&2; }

# Some mutants patch openraft. Cargo has already downloaded its sources.
copy_openraft() {
  local version
  version=$(sed -n '/^name = "openraft"$/{n; s/version = "\(.*\)"/\1/p}' "$root/Cargo.lock")
  cp -r "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/openraft-"$version" "$copy/openraft"
}

# build PACKAGE TARGET
build() { (cd "$copy" && cargo test -p "$1" "$2" --no-run) >"$log" 2>&1 || {
  tail -40 "$log" >&2
  return 1
}; }

# passes PACKAGE TARGET TEST SEEDS
passes() {
  (cd "$copy" && TIERCEL_SIMULATION_SEEDS=$4 cargo test -p "$1" "$2" "$3" -- --nocapture) \
    >"$log" 2>&1
}

# apply_patch MUTANT [-R]
apply_patch() { (cd "$copy" && patch --silent -p1 "${@:2}" <"$here/$1.patch"); }

[ $# -gt 0 ] || set -- $(cd "$here" && printf '%s\n' *.patch | sed 's/\.patch$//')
undetected=0
checked_tests=' '
copy_sources
copy_openraft
for mutant in "$@"; do
  read -r package target test < <(sed -n 's/^Test: //p' "$here/$mutant.patch")
  if [[ $checked_tests != *" $test "* ]]; then
    say "running $test without a mutant"
    build "$package" "$target"
    passes "$package" "$target" "$test" "$baseline_seeds" || {
      say "the test fails without a mutant:"
      tail -40 "$log" >&2
      exit 1
    }
    checked_tests+="$test "
  fi
done
printf '%-26s %-76s %s\n' mutant 'detected by' seed
for mutant in "$@"; do
  read -r package target test < <(sed -n 's/^Test: //p' "$here/$mutant.patch")
  apply_patch "$mutant"
  build "$package" "$target"
  detected_by=$test
  passes "$package" "$target" "$test" "$seeds" && {
    detected_by='NOT DETECTED'
    undetected=$((undetected + 1))
  }
  printf '%-26s %-76s %s\n' "$mutant" "$detected_by" \
    "$(grep -om1 'SEED=[0-9]*' "$log" | cut -d= -f2 || true)"
  apply_patch "$mutant" -R
done
rm -rf "$copy"
[ "$undetected" -eq 0 ] || {
  say "undetected mutants: $undetected"
  exit 1
}
