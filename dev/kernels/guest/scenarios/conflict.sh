# DNS capture conflicts with an exclusive program on the root cgroup. Checks both startup orders and
# the workaround in docs/tasks/dns.md.

# Before Linux 5.11, the agent's maps count against the locked memory limit of root's processes.
attach_exclusively() { prlimit --memlock=unlimited exclusive-program /sys/fs/cgroup; }

check_advice() { # check_advice NAME FILE
  check "$1 names the conflict and the workaround" grep -q 'exclusive BPF program.*dns.capture: false' "$2"
  check "$1 doesn't blame the kernel" test "$(grep -c 'upgrade the kernel or the agent' "$2")" = 0
}

mount_host_directories

start_agent
check "the other tool fails if the agent starts first" \
  grep -q 'failed to attach.*not permitted' <(attach_exclusively 2>&1)
stop_agent

TIERCEL_AGENT__DNS__CAPTURE=false start_agent
check "the other tool works if DNS capture is disabled" attach_exclusively
stop_agent

doctor
check_advice doctor "$results.doctor.log"
check "doctor reports limited capture" grep -q '^limited *capture ' "$results.doctor.log"

start_agent
check_advice 'the agent log' "$results.log"
expect_alert "$shadow_rule" host 'cat /etc/shadow'
cat /etc/shadow >/dev/null
stop_and_check_alerts
