# With 50 loops of opens on one CPU, the agent may lose events. It must report each loss, and no
# alert may be corrupted.

readonly opens=200

are_losses_counted() { [ "$(count_drops)" -ge $((earlier_drops + missing)) ]; }
has_drop_alert() { count_alerts "\"rule\":\"$drop_rule" >/dev/null; }

require_preemption_mode
mount_host_directories
start_agent
allow "$drop_rule" null null
allow 'Tiercel internal: event rate limit exceeded' null null

for run in $(seq "$RUNS"); do
  earlier_drops=$(count_drops)
  open_marked_paths "$run" "$opens" 50
  missing=$((opens - $(count_alerts "file=/marked/$run/")))

  check "run $run: each of the $missing missing alerts of $opens is counted" wait_until 15 are_losses_counted
  say "run $run: the counter of drops has risen from $earlier_drops to $(count_drops)"
  [ "$missing" -eq 0 ] || check "run $run: an alert reports drops" wait_until 15 has_drop_alert
done

stop_agent
compare_alerts
check_no_unexpected_alerts
