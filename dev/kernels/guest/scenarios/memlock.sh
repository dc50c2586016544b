# Before Linux 5.11, BPF maps count as locked memory. Without SYS_RESOURCE, the agent can't raise
# its container's RLIMIT_MEMLOCK, so its error message must mention the limit.

mapfile -t capabilities < <(grep -v -x sys_resource /guest/capabilities)
mount_host_directories

check "doctor fails" eval '! doctor'
check "doctor mentions RLIMIT_MEMLOCK" grep -q RLIMIT_MEMLOCK "$results.doctor.log"

exec_agent run --config /guest/agent.yaml >"$results.alerts" 2>"$results.log" &
agent=$!
wait_until 600 eval 'has_exited || is_listening'
has_exited || abort "the agent exits"
check "the agent fails" eval '! wait "$agent"'
check "the agent log mentions RLIMIT_MEMLOCK" grep -q RLIMIT_MEMLOCK "$results.log"
