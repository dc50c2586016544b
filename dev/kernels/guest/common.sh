# Shared scenario helpers: assertions, agent control, containers and alert comparison.
#
# A scenario declares its alerts with `expect_alert`. After the agent stops, the actual alerts must
# match exactly, apart from the agent's SIGTERM alert and any declared with `allow_alert`.
#
# A "marked open" is an attempt by the marked-opens helper to open a numbered path under /marked.
# Each attempt triggers one alert, so lost and duplicated events can be counted.

# Path prefix for the agent's result files. Each nested node has its own.
results=/results/${NODE:-host}

readonly shadow_rule='Sensitive file read by unexpected program'
readonly signal_rule='Tiercel internal: signal sent to agent'
readonly drop_rule='Tiercel internal: syscall event drop'

say() { echo "guest: ${NODE:+node $NODE: }$*"; }
fail_check() { echo "guest: FAILED: ${NODE:+node $NODE: }$*"; }

# Fails a check and exits, for when the remaining checks would be meaningless. As with `check`, the
# message describes what should have happened.
abort() {
  fail_check "$*"
  exit 1
}

check() { # check DESCRIPTION COMMAND...
  if "${@:2}"; then say "ok: $1"; else fail_check "$1"; fi
}

# Prints the first few lines of stdin as context for a check.
show() { head -n 8 | sed "s/^/guest:     ${1:-}/"; }

# Sleeps for a second without spawning a process. Under emulation, every exec keeps the agents busy.
sleep_1s() { read -r -t 1 -u "$idle_fd" || true; }
exec {idle_fd}<> <(:)

wait_until() { # wait_until SECONDS COMMAND...
  local deadline=$((SECONDS + $1))
  until "${@:2}"; do
    [ "$SECONDS" -lt "$deadline" ] || return 1
    sleep_1s
  done
}

## The agent

# Without SYS_ADMIN, Debian's kernels forbid the perf events that the lossless hook needs.
uses_fallback_hook() { [[ $VARIANT == *fallback ]]; }

mapfile -t capabilities </guest/capabilities
! uses_fallback_hook || mapfile -t capabilities < <(grep -v -x sys_admin /guest/capabilities)

# Mirrors the Helm chart's hostPath mounts.
mount_host_directories() {
  mount --bind -o ro /etc /host/etc
  mount --bind -o ro /run /host/run
}

# Execs the agent with the same privileges and limits as the Helm chart's pod.
exec_agent() { # exec_agent ARGUMENT...
  [ -z "${pod_cgroup:-}" ] || echo 0 >"$pod_cgroup/cgroup.procs"
  HOST_ROOT=/host exec unshare --mount --propagation unchanged prlimit --memlock=65536 \
    setpriv --no-new-privs --bounding-set="-all$(printf ',+%s' "${capabilities[@]}")" \
    tiercel-agent "$@"
}

# Runs `doctor`, and writes its output to $results.doctor.log.
doctor() { (exec_agent doctor) &>"$results.doctor.log"; }

agent_get() { busybox wget -q -O - "http://127.0.0.1:8765$1" 2>/dev/null; }
is_ready() { agent_get /readyz >/dev/null; }
# 0x223D is port 8765, and 0x0A is TCP_LISTEN.
is_listening() { [[ $(</proc/net/tcp) == *':223D 00000000:0000 0A'* ]]; }
has_exited() { [ ! -e "/proc/$agent" ]; }

start_agent() {
  : >"$results.expected"
  : >"$results.allowed"
  exec_agent run --config /guest/agent.yaml >"$results.alerts" 2>"$results.log" &
  agent=$!

  # The agent starts listening once its BPF programs are loaded, and should be ready soon after.
  local started=$SECONDS
  wait_until 600 eval 'has_exited || is_listening'
  if ! has_exited && wait_until 90 is_ready; then
    say "ok: /readyz returns 200 after $((SECONDS - started)) s"
    return
  fi

  fail_check "/readyz returns 200"
  grep -v INFO "$results.log" | show
  ! has_exited || abort "the agent keeps running"
}

# Prints the total number of dropped events across all classes.
count_drops() {
  agent_get /metrics | busybox awk '/^tiercel_agent_events_dropped_total/ { sum += $2; found = 1 }
    END { print found ? sum : "unknown" }'
}

count_skipped_runs() {
  agent_get /metrics | busybox awk '/^tiercel_agent_bpf_runs_skipped_total/ { print $2 }'
}

check_no_drops() {
  local drops
  drops=$(count_drops)
  check "no events are dropped (got $drops)" test "$drops" = 0
}

stop_agent() {
  # If the scenario raised a warning, this signal looks like an attacker's restart.
  allow_alert 'Agent restarted after an alert' host "bash -u -c $BASH_EXECUTION_STRING"
  kill -TERM "$agent"
  check "the agent exits with 0" wait "$agent"
  check "the agent reports the SIGTERM" test "$(count_alerts "\"rule\":\"$signal_rule")" = 1
}

## Alerts

expect_alert() { # expect_alert RULE CONTAINER-ID COMMAND-LINE
  echo "$1|$2|$3" >>"$results.expected"
}

# Allows an alert to occur any number of times.
allow_alert() { # allow_alert RULE CONTAINER-ID COMMAND-LINE
  echo "$1|$2|$3" >>"$results.allowed"
}

count_alerts() { grep -c -F "$1" "$results.alerts"; } # count_alerts TEXT

has_alerts() { [ "$(count_alerts "$2")" -ge "$1" ]; } # has_alerts COUNT TEXT

# Waits for the agent to process all pending events, which can be slow under emulation. Events are
# evaluated in order, so a marked open serves as a sentinel.
wait_for_backlog() { # wait_for_backlog NAME
  local prefix=/marked/after-$1/
  expect_alert 'Marked open' host "marked-opens $prefix 1 0 opens ${prefix}1"
  marked-opens "$prefix" 1 0
  wait_until 240 has_alerts 1 "file=$prefix" || fail_check "the agent clears its event backlog"
}

wait_for_expected_alerts() { wait_until 30 has_alerts "$(wc -l <"$results.expected")" '"rule":'; }

# Diffs the actual and expected alerts into $results.missing and $results.unexpected. Marked opens
# share a command line, so the path is appended to distinguish them.
compare_alerts() {
  jq -r --arg signal "$signal_rule" 'select(.rule != $signal) | .output_fields as $fields
    | "\(.rule)|\($fields["container.id"])|\($fields["proc.cmdline"])"
      + if .rule == "Marked open" then " opens \($fields["fd.name"])" else "" end' \
    "$results.alerts" >"$results.actual" || fail_check "the alerts are valid JSON"

  sort -o "$results.actual" "$results.actual"
  sort -o "$results.expected" "$results.expected"
  comm -23 "$results.expected" "$results.actual" >"$results.missing"
  comm -13 "$results.expected" "$results.actual" | grep -v -x -F -f "$results.allowed" >"$results.unexpected"
}

check_no_unexpected_alerts() {
  check "no unexpected alerts (got $(wc -l <"$results.unexpected"))" test ! -s "$results.unexpected"
  uniq -c "$results.unexpected" | sort -rn | show 'unexpected:'
}

# Stops the agent and checks that it raised exactly the expected alerts.
stop_and_check_alerts() {
  wait_for_expected_alerts
  check_no_drops
  stop_agent
  compare_alerts

  local expected missing
  expected=$(wc -l <"$results.expected")
  missing=$(wc -l <"$results.missing")
  check "$((expected - missing)) of $expected expected alerts are raised" test "$missing" -eq 0
  show 'missing: ' <"$results.missing"
  check_no_unexpected_alerts
}

## Containers

# Prints a container ID made by repeating four hex digits.
container_id() { printf "$1%.0s" {1..16}; }

# Creates an OCI bundle for a BusyBox container. Call this before starting the agent.
create_container() { # create_container ID CGROUP COMMAND...
  local bundle=/containers/$1 arguments
  arguments=$(printf '"%s",' "${@:3}")

  mkdir -p "$bundle"/rootfs/{bin,etc}
  cp /usr/bin/busybox "$bundle/rootfs/bin/"
  ln -s busybox "$bundle/rootfs/bin/$3"
  cp /etc/{passwd,group,shadow} "$bundle/rootfs/etc/"
  cat >"$bundle/config.json" <<END
{
  "ociVersion": "1.0.2",
  "root": {"path": "rootfs"},
  "process": {"args": [${arguments%,}], "cwd": "/", "env": ["PATH=/bin"], "user": {"uid": 0, "gid": 0}},
  "mounts": [
    {"destination": "/proc", "type": "proc", "source": "proc"},
    {"destination": "/dev", "type": "tmpfs", "source": "tmpfs"}
  ],
  "linux": {
    "cgroupsPath": "$2",
    "namespaces": [{"type": "pid"}, {"type": "mount"}, {"type": "network"}, {"type": "uts"}, {"type": "ipc"}]
  }
}
END
}

# Runs a container to completion and writes its output to /containers/ID/output.
run_container() { # run_container ID
  runc run --bundle "/containers/$1" "$1" </dev/null &>"/containers/$1/output" && return
  fail_check "container ${1:0:12} runs"
  show <"/containers/$1/output"
}

## Preemption

# The kernel ignores unsupported preemption modes, which would make the scenario pass vacuously.
require_preemption_mode() {
  local modes mode=${VARIANT%-fallback}
  mount -t debugfs debugfs /sys/kernel/debug
  modes=$(</sys/kernel/debug/sched/preempt)
  [[ $modes == *"($mode)"* ]] || abort "the preemption mode is $mode (modes: $modes)"
}

has_hook_state() { # has_hook_state HOOK STATE
  grep -q -x -F "tiercel_agent_hook_state{hook=\"$1\",state=\"$2\"} 1" <(agent_get /metrics)
}

# Checks that the agent uses the lossless hook if it's allowed to. Otherwise, the agent must fall
# back to tp_btf and log how to allow perf events.
check_syscall_hook() {
  local state=fentry
  ! uses_fallback_hook || state=tp_btf
  check "the syscall hook is $state" has_hook_state sys_exit "$state"
  ! uses_fallback_hook || check "the agent logs how to allow perf events" grep -q perf_event_paranoid "$results.log"
}

# Runs marked-opens as an unprivileged user and waits for its alerts.
open_marked_paths() { # open_marked_paths RUN COUNT LOOPS [LOAD]
  local prefix=/marked/$1/
  local command="marked-opens $prefix ${*:2}"
  seq -f "Marked open|host|$command opens $prefix%.0f" "$2" >>"$results.expected"

  setpriv --reuid=nobody --regid=nogroup --clear-groups $command || fail_check "marked-opens runs"
  wait_for_backlog "$1"
  wait_until 5 has_alerts "$2" "file=$prefix"
}
