# Counts the instructions that the agent adds to common operations, and compares them with
# cost-baseline.txt. QEMU advances the clock by one nanosecond per instruction, so the results don't
# depend on the host's speed.
#
# The lower quartile is the cost to the caller. The mean includes the agent's own work, because there
# is only one CPU. For Redis, both are the server's cost per request.

readonly operations=(getppid open exec connect request tcp udp io_uring)
readonly duration_ms=160 redis_requests=10000
# The mean depends on scheduling and on the Rust compiler, so its tolerance is wider.
readonly quartile_tolerance_percent=10 mean_tolerance_percent=25
# A percentage alone would be too strict for operations that cost almost nothing.
readonly tolerance_instructions=50

declare -A quartiles means

measure() { # measure bare|monitored
  local operation output quartile mean
  for operation in "${operations[@]}"; do
    # Let the agent and the kernel finish their deferred work.
    sleep_1s
    output=$(repeat "$operation" "$duration_ms") || abort "the $operation workload runs"
    read -r quartile mean _ <<<"$output"
    if [ "$operation" = exec ]; then
      # The agent can wake up for nearly every exec, so keep it off the CPU for the quartile.
      output=$(chrt --fifo 1 repeat exec "$duration_ms") || abort "the real-time workload runs"
      quartile=${output%% *}
    fi
    quartiles["$1-$operation"]=${quartile%.*}
    means["$1-$operation"]=${mean%.*}
  done
  measure_files "$1"
  measure_redis "$1"
}

# Prints the CPU time of a process's threads, or 0 without an argument.
cpu_time() { # cpu_time [PID]
  cat /dev/null ${1:+/proc/$1/task/*/schedstat} | busybox awk '{ sum += $1 } END { printf "%.0f\n", sum }'
}

# The agent can fall behind this loop, so the mean is based on its CPU time.
measure_files() { # measure_files bare|monitored
  local before quartile count
  # The engine needs a few thousand events to find the best order for its tests.
  for _ in {1..3}; do
    repeat file "$duration_ms" >/dev/null
    sleep_1s
  done
  for _ in {1..3}; do sleep_1s; done

  before=$(cpu_time ${agent:-})
  read -r quartile _ count < <(repeat file "$duration_ms") || abort "the file workload runs"
  for _ in {1..3}; do sleep_1s; done
  quartiles["$1-file"]=${quartile%.*}
  means["$1-file"]=$((${quartile%.*} + ($(cpu_time ${agent:-}) - before) / count))
}

# Equal real-time priorities make the batches of requests repeatable.
measure_redis() { # measure_redis bare|monitored
  local before
  before=$(cpu_time "$redis")
  chrt --fifo 1 redis-benchmark -n "$redis_requests" -t get -q >/dev/null || abort "the Redis client runs"
  means["$1-redis"]=$((($(cpu_time "$redis") - before) / redis_requests))
  quartiles["$1-redis"]=${means["$1-redis"]}
}

check_cost() { # check_cost NAME ACTUAL BASELINE TOLERANCE-PERCENT NOISE
  local limit=$(($3 + ${3#-} * $4 / 100 + tolerance_instructions + $5))
  [ "$2" -le "$limit" ] || fail_check "baseline: the $1 is at most $limit (was $3, got $2)"
}

print_row() { say "$(printf 'cost: %-8s %-9s %-10s %-9s %9s %9s' "$@")"; }

report() { # report KERNEL VARIANT HOOK OPERATION
  local quartile=$((${quartiles["monitored-$4"]} - ${quartiles["bare-$4"]}))
  local mean=$((${means["monitored-$4"]} - ${means["bare-$4"]}))
  print_row "$@" "$quartile" "$mean"

  # The operation's own cost varies slightly between runs. That matters only for an exec.
  local row noise=$((${quartiles["bare-$4"]} / 100))
  while read -r -a row; do
    [ "${row[*]:0:4}" = "$*" ] || continue
    check_cost "lower quartile for $4" "$quartile" "${row[4]}" "$quartile_tolerance_percent" "$noise"
    check_cost "mean for $4" "$mean" "${row[5]}" "$mean_tolerance_percent" "$noise"
    return
  done </guest/cost-baseline.txt
  fail_check "baseline: there is a row for $*"
}

# With any other clock source, reading the time is a syscall, which the agent would slow down too.
[[ $(</sys/devices/system/clocksource/clocksource0/current_clocksource) == tsc* ]] ||
  abort "the clock source is the TSC"

mount_host_directories

# Without an aggregator, the journal is enabled only if it has a JSON file.
cat >/guest/agent.yaml <<'END'
journal: {json_file: /var/lib/tiercel/journal.jsonl}
outputs: {stdout: {enabled: true, format: json}}
END

# Avoid disk I/O from here on, because the clock jumps ahead whenever the CPU is idle.
mount -t tmpfs tmpfs /results
mount -t tmpfs tmpfs /var/lib/tiercel
cat /usr/bin/{tiercel-agent,chrt,repeat,true,busybox} >/dev/null
sync

# Until the kernel's random number generator is seeded, execs and connects are much slower.
head -c 1 /dev/random >/dev/null
# The cost of an exec depends on how many page tables the address space needs.
echo 0 >/proc/sys/kernel/randomize_va_space

chrt --fifo 1 redis-server --bind 127.0.0.1 --save '' >/dev/null &
redis=$!
sleep_1s
redis-benchmark -n 100 -t set -q >/dev/null

measure bare
start_agent
# The agent hashes each executable once. Keep that out of the results.
chrt --fifo 1 repeat exec 20 >/dev/null
for _ in {1..10}; do sleep_1s; done
measure monitored

metrics=$(agent_get /metrics)
hook=$(sed -n 's/^tiercel_agent_hook_state{hook="sys_exit",state="\(.*\)"} 1$/\1/p' <<<"$metrics")
[ -n "$hook" ] || abort "the agent reports its syscall hook"
check "no hook failed" test -z "$(grep '^tiercel_agent_hook_state.*"failed"} 1' <<<"$metrics")"
check_no_drops
check "the journal has entries" grep -q '^tiercel_agent_journal_entries_total [1-9]' <<<"$metrics"

# An agent that misses events would look cheap.
expect_alert "$shadow_rule" host 'cat /etc/shadow'
cat /etc/shadow >/dev/null
stop_and_check_alerts

series=$(uname -r | cut -d . -f 1,2)
print_row kernel variant hook operation quartile mean
for operation in "${operations[@]}" file redis; do report "$series" "$VARIANT" "$hook" "$operation"; done
say "Redis needs $((1000 * ${means["monitored-redis"]} / ${means["bare-redis"]})) instructions for every 1000 without the agent"
