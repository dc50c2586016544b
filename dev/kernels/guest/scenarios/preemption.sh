# No event is lost or corrupted when one process preempts the BPF program of another.

# Reads the shadow file 100 times beside a search. Each read has a command line of its own.
read_beside_search() { # read_beside_search RUN
  local number
  rm -f /run/reads-done
  until [ -e /run/reads-done ]; do grep -r -c absent /sys/module /sys/devices/virtual &>/dev/null; done &
  local search=$!

  for number in {1..100}; do
    expect "$shadow_rule" host "cat /etc/shadow /read/$1/$number"
    cat /etc/shadow "/read/$1/$number" &>/dev/null
  done

  : >/run/reads-done
  wait "$search"
}

require_preemption_mode
mount_host_directories
start_agent
check_hook_of_syscalls

for run in $(seq "$RUNS"); do
  started=$SECONDS
  read_beside_search "$run"
  open_marked_paths "$run" 1000 1

  reads=$(count_alerts "command=cat /etc/shadow /read/$run/")
  opens=$(count_alerts "file=/marked/$run/")
  check "run $run: $reads of 100 reads and $opens of 1000 opens, in $((SECONDS - started)) s" \
    test "$reads $opens" = '100 1000'
done

say "the kernel has skipped $(count_skipped_runs) runs of programs"
stop_and_check_alerts
