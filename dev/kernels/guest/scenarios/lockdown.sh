# Capture is impossible under lockdown=confidentiality. `doctor` must report this and suggest a fix.

echo confidentiality >/sys/kernel/security/lockdown || abort "the kernel is locked down"
mount_host_directories

check "doctor fails" eval '! doctor'
for text in 'cannot capture' lockdown=integrity; do
  check "doctor prints '$text'" grep -q "$text" "$results.doctor.log"
done

# The agent may exit or keep running, but it must not claim to be ready.
exec_agent run --config /guest/agent.yaml >"$results.alerts" 2>"$results.log" &
agent=$!
check "the agent exits or starts listening" wait_until 600 eval 'has_exited || is_listening'
wait_until 10 eval 'has_exited || is_ready'
check "the agent is not ready" eval '! is_ready'
check "the agent log mentions lockdown" grep -q lockdown "$results.log"
