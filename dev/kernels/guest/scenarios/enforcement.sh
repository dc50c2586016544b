# Turns off ftrace, which stops BPF LSM programs without detaching them. The agent must notice.

readonly stopped_rule='Tiercel internal: enforcement stopped'

is_enforced() { agent_get /metrics | grep -q "^tiercel_agent_self_protection_enforced $1"; } # is_enforced 0|1
# This shell is the agent's parent, which is exempt, so use a child.
can_write() { bash -c ': >>/guest/agent.yaml' 2>/dev/null; }

# Enforcement isn't available in a pod.
exec_agent() { exec tiercel-agent "$@"; }

echo 'self_protection: {enforce: true}' >>/guest/agent.yaml
start_agent
check "the metric is 1" is_enforced 1
check "a write is denied" eval '! can_write'

echo 0 >/proc/sys/kernel/ftrace_enabled
check "a write succeeds without ftrace" can_write
check "the metric drops to 0" wait_until 60 is_enforced 0
check "the agent alerts" wait_until 30 has_alerts 1 "$stopped_rule"
check "a rule reports the setting" has_alerts 1 'Kernel security setting changed'

echo 1 >/proc/sys/kernel/ftrace_enabled
check "the metric returns to 1" wait_until 60 is_enforced 1
check "a write is denied again" eval '! can_write'
