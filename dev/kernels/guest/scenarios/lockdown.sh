# Under lockdown=confidentiality nothing can be captured. `doctor` must say so, and name the remedy.

echo confidentiality >/sys/kernel/security/lockdown || abort "the kernel is locked down"
mount_host_directories

check "doctor fails" eval '! doctor'
for text in 'cannot capture' lockdown=integrity; do
  check "doctor says '$text'" grep -q "$text" "$results.doctor.log"
done

# The agent may exit or keep running, but it must not claim to be ready.
exec_agent run --config /guest/agent.yaml >"$results.alerts" 2>"$results.log" &
agent=$!
check "the agent exits or answers" wait_until 600 eval 'has_ended || is_listening'
wait_until 10 eval 'has_ended || is_ready'
check "the agent is not ready" eval '! is_ready'
check "the log of the agent mentions the lockdown" grep -q lockdown "$results.log"
