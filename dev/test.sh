#!/usr/bin/env bash
# Usage: test.sh PROFILE [FILTER...]
# Builds the tests as the current user, runs them as root, and reports what passed, failed and was
# skipped. PROFILE is defined in .config/nextest.toml. Filters are passed to nextest.
set -euo pipefail
cd "$(dirname "$0")/.."
readonly profile=$1 results=target/nextest/$1 cargo=${CARGO:-cargo}
shift

# Build the binaries too, because the tests run them.
$cargo build --workspace --bins --tests --locked

# With this metadata, nextest doesn't need to run Cargo as root.
mkdir -p "$results"
rm -f "$results/junit.xml"
$cargo metadata --format-version 1 --no-deps --locked >"$results/workspace.json"
$cargo nextest list --workspace --locked --list-type binaries-only --message-format json >"$results/binaries.json"
options=(--cargo-metadata "$results/workspace.json" --binaries-metadata "$results/binaries.json" --profile "$profile" "$@")
cargo-nextest nextest list --message-format json "${options[@]}" >"$results/tests.json"

status=0
dev/as-root.sh cargo-nextest nextest run --no-fail-fast "${options[@]}" || status=$?
python3 dev/test-summary.py "$results/tests.json" "$results/junit.xml"
exit "$status"
