# With 50 loops of opens on one CPU, the agent may lose events. It must report each loss, and no
# alert may be corrupted or repeated. With a perf event, it loses events only in the short times in
# which it is itself preempted within a lookup in a map.

readonly opens=200

are_losses_counted() { [ "$(count_drops)" -ge $((earlier_drops + missing)) ]; }
has_skipped_runs() { [ "$(count_skipped_runs)" -ge "$1" ]; } # has_skipped_runs COUNT
has_drop_alert() { count_alerts "\"rule\":\"$drop_rule" >/dev/null; }

open_and_check_losses() { # open_and_check_losses RUN LOOPS
  earlier_drops=$(count_drops)
  open_marked_paths "$1" "$opens" "$2"
  missing=$((opens - $(count_alerts "file=/marked/$1/")))

  check "run $1: each of the $missing missing alerts of $opens is counted" wait_until 15 are_losses_counted
  say "run $1: the counter of drops has risen from $earlier_drops to $(count_drops)"
  [ "$missing" -eq 0 ] || check "run $1: an alert reports drops" wait_until 15 has_drop_alert
  ! permits_perf_events || check "run $1: at least 9 of 10 opens alert" test "$missing" -le $((opens / 10))
}

# The kernel skips the program on the perf event during these lookups, so its standbys must step in.
open_beside_map_lookups() {
  local earlier_skips
  # The agent updates this metric only at intervals.
  sleep 15
  earlier_skips=$(count_skipped_runs)
  map-lookups &
  local lookups=$!

  open_and_check_losses lookups 0
  kill "$lookups"

  check "the lookups have caused skipped runs" wait_until 60 has_skipped_runs $((earlier_skips + opens))
}

require_preemption_mode
mount_host_directories
start_agent
check_hook_of_syscalls
allow "$drop_rule" null null
allow 'Tiercel internal: event rate limit exceeded' null null

for run in $(seq "$RUNS"); do open_and_check_losses "$run" 50; done
! permits_perf_events || open_beside_map_lookups

stop_agent
compare_alerts
check_no_unexpected_alerts
