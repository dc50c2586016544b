#!/usr/bin/env bash
# Replaces `tiercel-agent run --config FILE` in tests: runs it in a container with the mounts of
# Falco's DaemonSet. It has the network of the test, and also sees the rules and the directory of
# the test, which is two levels above FILE.
set -euo pipefail
root=$(realpath "$(dirname "$0")/../..")
rules=$(realpath -qe "${TIERCEL_COMPAT_DIR:-$root/.compat-data}") || true
export TEST_FILES="$root/detection/rules $rules"
# One attack uses runc without a daemon. The agent needs its state files, and some hosts deny access
# to the root of init.
export MORE_MOUNTS=/run/runc
mkdir -p $MORE_MOUNTS
cd "$(dirname "$3")/.."
exec unshare --mount --pid --kill-child sh -ec '. "$0"; exec "$@"' \
  "$root/node-agent/tests/daemon/pod.sh" \
  "${TIERCEL_BIN_DIR:-$root/target/debug}/tiercel-agent" "$@"
