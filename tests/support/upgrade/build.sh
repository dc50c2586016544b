#!/usr/bin/env bash
# Usage: build.sh
# Builds target/debug/tiercel-aggregator-next, the aggregator of a release with the next format, and
# prints its path.
set -euo pipefail

readonly here=$(cd "$(dirname "$0")" && pwd)
readonly root=$(cd "$here/../../.." && pwd)
readonly copy=$root/target/upgrade
readonly program=$root/target/debug/tiercel-aggregator-next
source "$here/../copy-sources.sh"

# A test passes these on. If they change, Cargo builds `ring` and all that uses it again, now and in
# the next build.
unset CARGO_MANIFEST_DIR "${!CARGO_PKG_@}"

# Cargo would build the copy again although nothing has changed.
sources=$(cd "$root" && git ls-files -z --cached --others --exclude-standard \
  Cargo.lock aggregator detection proto libs tests/support/upgrade | xargs -0 sha256sum 2>/dev/null |
  sha256sum)
if [ ! -x "$program" ] || [ "$sources" != "$(cat "$program.sources" 2>/dev/null)" ]; then
  copy_sources
  patch --silent -d "$copy" -p1 <"$here/next-format.patch"
  (cd "$copy" && CARGO_TARGET_DIR=$root/target cargo build --quiet --bin tiercel-aggregator-next) \
    >&2
  rm -rf "$copy"
  echo "$sources" >"$program.sources"
fi
echo "$program"
