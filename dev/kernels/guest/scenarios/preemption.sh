# Checks that no events are lost or corrupted when one process preempts another's BPF program.

# Reads /etc/shadow 100 times during a recursive grep. Each read has a unique command line.
read_during_search() { # read_during_search RUN
  local number
  rm -f /run/reads-done
  until [ -e /run/reads-done ]; do grep -r -c absent /sys/module /sys/devices/virtual &>/dev/null; done &
  local search=$!

  for number in {1..100}; do
    expect_alert "$shadow_rule" host "cat /etc/shadow /read/$1/$number"
    cat /etc/shadow "/read/$1/$number" &>/dev/null
  done

  : >/run/reads-done
  wait "$search"
}

require_preemption_mode
mount_host_directories
start_agent
check_syscall_hook

for run in $(seq "$RUNS"); do
  started=$SECONDS
  read_during_search "$run"
  open_marked_paths "$run" 1000 1

  reads=$(count_alerts "command=cat /etc/shadow /read/$run/")
  opens=$(count_alerts "file=/marked/$run/")
  check "run $run: $reads of 100 reads and $opens of 1000 opens, in $((SECONDS - started)) s" \
    test "$reads $opens" = '100 1000'
done

say "the kernel skipped $(count_skipped_runs) BPF program runs"
stop_and_check_alerts
