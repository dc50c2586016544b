# With 50 busy loops opening files on one CPU, the agent may drop events. It must report every drop
# and never corrupt or duplicate an alert. If it hooks syscalls with a perf event, drops occur only
# in the brief windows when the agent itself is preempted during a map lookup.

readonly opens=200

are_drops_counted() { [ "$(count_drops)" -ge $((drops_before + missing)) ]; }
has_skipped_runs() { [ "$(count_skipped_runs)" -ge "$1" ]; } # has_skipped_runs COUNT
has_drop_alert() { count_alerts "\"rule\":\"$drop_rule" >/dev/null; }

open_and_check_drops() { # open_and_check_drops RUN LOOPS
  drops_before=$(count_drops)
  open_marked_paths "$1" "$opens" "$2"
  missing=$((opens - $(count_alerts "file=/marked/$1/")))

  check "run $1: all missing alerts ($missing of $opens) are counted as drops" \
    wait_until 15 are_drops_counted
  say "run $1: the drop counter went from $drops_before to $(count_drops)"
  [ "$missing" -eq 0 ] || check "run $1: an alert reports drops" wait_until 15 has_drop_alert
  ! allows_perf_events || check "run $1: at least 90% of opens trigger an alert" test "$missing" -le $((opens / 10))
}

# The kernel skips the perf event program during map lookups, so the agent's standby programs must
# tail-call it. See docs/decisions/0021-standby-programs.md.
open_during_map_lookups() {
  local skips_before
  # Wait for the skipped-run metric, which the agent updates only periodically.
  sleep 15
  skips_before=$(count_skipped_runs)
  map-lookups &
  local lookups=$!

  open_and_check_drops lookups 0
  kill "$lookups"

  check "the lookups cause skipped runs" wait_until 60 has_skipped_runs $((skips_before + opens))
}

require_preemption_mode
mount_host_directories
start_agent
check_syscall_hook
allow_alert "$drop_rule" null null
allow_alert 'Tiercel internal: event rate limit exceeded' null null

for run in $(seq "$RUNS"); do open_and_check_drops "$run" 50; done
! allows_perf_events || open_during_map_lookups

stop_agent
compare_alerts
check_no_unexpected_alerts
