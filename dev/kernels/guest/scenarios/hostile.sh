# Dozens of busy loops share a CPU with the marked opens. The lossless hook must not drop any event.
# The fallback may, but it must report every drop and never corrupt or duplicate an alert.

readonly opens=300

are_drops_counted() { [ "$(count_drops)" -ge $((drops_before + missing)) ]; }
has_drop_alert() { count_alerts "\"rule\":\"$drop_rule" >/dev/null; }

reaches_only_the_unknown_file_limit() {
  jq -e -s 'map(.output_fields.limit // empty) - ["unknown_file"] == []' "$results.alerts" >/dev/null
}

open_under_load() { # open_under_load RUN LOOPS [LOAD]
  drops_before=$(count_drops)
  open_marked_paths "$1" "$opens" "${@:2}"
  missing=$((opens - $(count_alerts "file=/marked/$1/")))

  if ! uses_fallback_hook; then
    check "run $1: $((opens - missing)) of $opens opens" test "$missing" -eq 0
    return
  fi
  check "run $1: all missing alerts ($missing of $opens) are counted as drops" \
    wait_until 15 are_drops_counted
  say "run $1: the drop counter went from $drops_before to $(count_drops)"
  [ "$missing" -eq 0 ] || check "run $1: an alert reports drops" wait_until 15 has_drop_alert
}

# The kernel skips perf event programs during map lookups, but not the lossless hook.
open_during_map_lookups() {
  map-lookups &
  local lookups=$!
  open_under_load lookups 0
  kill "$lookups"
}

require_preemption_mode
mount_host_directories
start_agent
check_syscall_hook

for run in $(seq "$RUNS"); do
  for load in open idle pipe io_uring; do open_under_load "$run-$load" 50 "$load"; done
done

if uses_fallback_hook; then
  allow_alert "$drop_rule" null null
  allow_alert 'Tiercel internal: event rate limit exceeded' null null
  # If the kernel skips an io_uring open's completion, the agent can't identify the file.
  allow_alert 'Tiercel internal: capture limit reached' null null
  stop_agent
  check "no other capture limit is reached" reaches_only_the_unknown_file_limit
  compare_alerts
  check_no_unexpected_alerts
else
  open_during_map_lookups
  stop_and_check_alerts
fi
