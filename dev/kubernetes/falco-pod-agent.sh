#!/usr/bin/env bash
# A test wrapper for `tiercel-agent run --config FILE`. Runs the agent in a container with the same
# mounts as Falco's DaemonSet. The container shares the test's network, and can also access the
# rules and the test directory, which is two levels above FILE.
set -euo pipefail
root=$(realpath "$(dirname "$0")/../..")
rules=$(realpath -qe "${TIERCEL_COMPAT_DIR:-$root/.compat-data}") || true
export TEST_FILES="$root/detection/rules $rules"
# One attack uses runc without a daemon, so the agent needs runc's state files. Mount them, because
# some hosts don't let the agent read them through /proc/1/root.
export MORE_MOUNTS=/run/runc
mkdir -p $MORE_MOUNTS
cd "$(dirname "$3")/.."
exec unshare --mount --pid --kill-child sh -ec '. "$0"; exec "$@"' \
  "$root/node-agent/tests/daemon/pod.sh" \
  "${TIERCEL_BIN_DIR:-$root/target/debug}/tiercel-agent" "$@"
