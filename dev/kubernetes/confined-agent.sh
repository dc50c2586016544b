#!/usr/bin/env bash
# A tiercel-agent wrapper for tests. Runs the agent in a clone of its Kubernetes container, with the
# same image, capabilities, seccomp filter, mounts and masked paths. The clone shares the test's
# network, files and agent environment variables.
#
# AGENT_CONTAINER is the path to the container's OCI config. MORE_MOUNTS lists additional
# directories to mount under HOST_ROOT.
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
exec runc run --bundle "$bundle" "${bundle##*/}"
