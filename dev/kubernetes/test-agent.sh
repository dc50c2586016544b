#!/usr/bin/env bash
# Runs the attack tests against a containerized agent, using a wrapper from this directory:
#   test-agent.sh falco-pod-agent.sh|confined-agent.sh [NEXTEST-ARGUMENT...]
set -euo pipefail
cd "$(dirname "$0")"
# The tests also run our other binaries, which nextest doesn't build.
cargo build --workspace --bins --tests --locked
# Skip most self-protection tests. Also skip the benign workloads, which start their own agent on a
# test host.
TIERCEL_TEST_AGENT=$PWD/$1 exec cargo nextest run --locked --no-fail-fast --success-output never \
  --retries 0 --workspace \
  --test attacks --test-threads 1 \
  -E 'not test(/^self_protection::|::benign_workloads_/) | test(accesses_to_the_agent) | test(share_one_sys_exit)' \
  "${@:2}"
