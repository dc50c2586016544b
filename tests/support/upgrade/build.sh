#!/usr/bin/env bash
# Usage: build.sh
# Builds target/debug/tiercel-aggregator-next, which simulates a future release with the next format
# version, and prints its path.
set -euo pipefail

readonly here=$(cd "$(dirname "$0")" && pwd)
readonly root=$(cd "$here/../../.." && pwd)
readonly copy=$root/target/upgrade
readonly binary=$root/target/debug/tiercel-aggregator-next
source "$here/../copy-sources.sh"

# When a test runs this script, these variables leak in from Cargo. Leaving them set would make
# Cargo rebuild `ring` and its dependents, both now and in the next build.
unset CARGO_MANIFEST_DIR "${!CARGO_PKG_@}"

# Cargo always rebuilds a fresh copy, so hash the sources and skip the build if they are unchanged.
source_hash=$(cd "$root" && git ls-files -z --cached --others --exclude-standard \
  Cargo.lock aggregator detection proto libs tests/support/upgrade | xargs -0 sha256sum 2>/dev/null |
  sha256sum)
if [ ! -x "$binary" ] || [ "$source_hash" != "$(cat "$binary.sources" 2>/dev/null)" ]; then
  copy_sources
  patch --silent -d "$copy" -p1 <"$here/next-format.patch"
  (cd "$copy" && CARGO_TARGET_DIR=$root/target cargo build --quiet --bin tiercel-aggregator-next) \
    >&2
  rm -rf "$copy"
  echo "$source_hash" >"$binary.sources"
fi
echo "$binary"
