#!/usr/bin/env bash
# Replaces tiercel-agent in tests: runs it in a copy of the container that Kubernetes has created,
# whose OCI configuration is in the file AGENT_CONTAINER. Image, capabilities, seccomp filter,
# mounts and masked paths are the same. It has the network of the test, and also its files and its
# variables for the agent. MORE_MOUNTS names further directories that it gets below HOST_ROOT.
set -euo pipefail
root=$(realpath "$(dirname "$0")/../..")
bundle=$(mktemp -d "$AGENT_CONTAINER.XXXXXX")
rules=$(realpath -qe "${TIERCEL_COMPAT_DIR:-$root/.compat-data}") || rules=$root
jq --arg sources "$root" --arg rules "$rules" '
  .process.args = ["tiercel-agent"] + $ARGS.positional
  | .process.env |= map(select(startswith("TIERCEL_") | not))
  | .process.env += [$ENV | to_entries[] | select(.key | test("^(TIERCEL_AGENT__|STATE_DIRECTORY)")) | "\(.key)=\(.value)"]
  | .linux.namespaces = [{type: "mount"}]
  | del(.linux.cgroupsPath)
  | .mounts += ([$sources, $rules, "/tmp"] | map({source: ., destination: ., type: "bind", options: ["bind"]}))
  | .mounts += ($ENV.MORE_MOUNTS // "" | split(" ") | map({source: ., destination: "/host\(.)", type: "bind", options: ["bind", "ro"]}))
' --args -- "$@" <"$AGENT_CONTAINER" >"$bundle/config.json"
exec nsenter --mount --target "$CONTAINERD_PID" runc run --bundle "$bundle" "${bundle##*/}"
