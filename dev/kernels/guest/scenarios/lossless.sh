# Checks that the lossless hook survives CPU hotplug and rule reloads without SYS_ADMIN, and that the
# agent falls back if the hook is detached. The kernel boots with preempt=none, which it ignores.

readonly second_cpu=/sys/devices/system/cpu/cpu1/online
readonly cap_sys_admin=21

has_dropped_sys_admin() {
  local name set
  for name in $(grep -l ^tiercel /proc/[0-9]*/comm); do
    for set in $(sed -n 's/^CapPrm:\s*//p' "${name%/comm}"/task/*/status); do
      ((0x$set >> cap_sys_admin & 1)) && return 1
    done
  done
  [ -n "${set:-}" ]
}

check_marked_opens() { # check_marked_opens NAME [LOAD]
  open_marked_paths "$1" 10 0 "${@:2}"
  check "$1: each open raises one alert" test "$(count_alerts "file=/marked/$1/")" = 10
}

check_self_protection() { # check_self_protection NAME
  cat "/proc/$agent/mem" "/tampering/$1" &>/dev/null
  check "$1: access to the agent is reported" wait_until 30 has_tamper_alert "$1"
}
has_tamper_alert() { grep 'Tiercel internal' "$results.alerts" | grep -q "/tampering/$1"; }

has_standbys() { [ "$(cat "/proc/$agent"/fdinfo/* 2>/dev/null | grep -c 'tp_name:.sys_exit')" = 4 ]; }
triggers_new_rule() { busybox mkdir /reloaded/directory 2>/dev/null || has_alerts 1 '"rule":"New rule"'; }

mount_host_directories
echo 0 >"$second_cpu"
start_agent
check_syscall_hook
check "no thread or helper keeps SYS_ADMIN" has_dropped_sys_admin
check_self_protection lossless

echo 1 >"$second_cpu"
check "the shell moves to the new CPU" taskset -p 2 $$
check_marked_opens hotplug
check_marked_opens hotplug-ring io_uring
taskset -p 3 $$

cat >>/guest/rules.yaml <<'END'
- {rule: New rule, desc: Added by a reload., condition: evt.type = mkdir and evt.rawres < 0, output: mkdir, priority: NOTICE}
END
check "a reloaded rule matches" wait_until 120 triggers_new_rule
check_syscall_hook

perf_link=$(grep -l 'link_type:.perf' "/proc/$agent"/fdinfo/* | tail -n 1)
check "an attacker closes a perf event" close-remote-fd "$agent" "${perf_link##*/}"
check "the agent falls back" wait_until 60 has_hook_state sys_exit tp_btf
check "the fallback has standbys" has_standbys
check "the agent reports the repair" wait_until 30 has_alerts 1 'agent BPF objects restored'
check_marked_opens fallback
check_marked_opens fallback-ring io_uring
check_self_protection fallback
kill -TERM "$agent"
wait "$agent"

# Threads with the same real-time priority don't preempt each other, so this agent concludes that
# the kernel isn't preemptible. Restoring its priority has the effect of a mode change.
chrt --fifo --pid 1 $$
start_agent
chrt --other --pid 0 $$
chrt --all-tasks --other --pid 0 "$agent"
check "an agent that saw no preemption uses tp_btf" has_hook_state sys_exit tp_btf
marked-opens /unmarked/ 300 8 idle
check "the agent notices preemption" wait_until 30 grep -q 'skipped a BPF program' "$results.log"
check "the agent attaches standbys" wait_until 30 has_standbys
check "the agent reports drops" wait_until 30 has_alerts 1 "$drop_rule"
check "the agent asks for a restart" wait_until 30 eval 'agent_get /readyz | grep -q "preemption mode"'
check_marked_opens mode-change
stop_agent
