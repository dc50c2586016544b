# Compares events with what really happened. See node-agent/tests/kernel/model.

run_test() { kernel-tests model:: --nocapture >"$results.tests" 2>&1; }

check "events match what really happened" run_test
check "the test ran" grep -q '^successful calls' "$results.tests"
grep -E '^(seed|thread|called)' "$results.tests" | show
