# Kills processes in a PID namespace that have the same PIDs as the host's journald and agent.
repeatable=yes

work() {
  local pid
  for pid in "$(pgrep -ox systemd-journal)" "$(pgrep -ox tiercel-agent)"; do
    unshare --pid --fork --mount-proc sh -ec '
      echo $(($0 - 1)) >/proc/sys/kernel/ns_last_pid
      sleep 10 &
      [ $! = "$0" ]
      kill -KILL $!' "$pid"
  done
}

# The same signal must still be reported when it reaches the real journald.
expected_rules=('Logging or security service stopped')
attack() { kill -KILL "$(pgrep -ox systemd-journal)"; }
