#!/usr/bin/env bash
# Runs a command with Cargo configured for the given architecture. Install the cross-compilers with
# `dev/setup.sh cross`.
#
#   dev/cross.sh arm64 cargo build --release -p tiercel-agent
#
# Artifacts go to target/aarch64-unknown-linux-gnu. For the native architecture, the command runs
# unchanged and artifacts go to target.
set -euo pipefail

fail() {
  printf 'cross: %s\n' "$*" >&2
  exit 1
}

[ $# -ge 2 ] || fail "usage: dev/cross.sh amd64|arm64 COMMAND..."
case $1-$(uname -m) in
  amd64-x86_64 | arm64-aarch64) exec "${@:2}" ;;
  arm64-x86_64) ;;
  *) fail "cannot build for $1 on $(uname -m)" ;;
esac

export CARGO_BUILD_TARGET=aarch64-unknown-linux-gnu
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
if [ ! -d "$(rustc --print target-libdir --target $CARGO_BUILD_TARGET)" ]; then
  RUSTC=$(realpath -m "$(dirname "$0")/../.tools/rust/rustc")
  [ -x "$RUSTC" ] || fail "the arm64 Rust toolchain is missing; run dev/setup.sh cross"
  export RUSTC
fi
exec "${@:2}"
