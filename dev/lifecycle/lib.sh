# Helpers for lifecycle.sh.

note() { printf '\n# %s\n' "$*"; }
fail() {
  printf '\nlifecycle: %s\n' "$*" >&2
  exit 1
}

# Prints a command and runs it.
run() {
  printf '\n$ %s\n' "$1"
  eval "$1" || {
    tail -n 1 */log
    fail "command failed; logs: $directory/*/log"
  }
}

# The PIDs of the background processes, by name.
declare -A pids=()

start() { # start NAME COMMAND: runs a command in the background, like a service manager
  printf '\n$ %s &\n' "$2"
  mkdir -p "$1"
  # shellcheck disable=SC2086 # word splitting is intended
  $2 >>"$1/log" 2>&1 &
  pids[$1]=$!
}

stop() { # stop NAME: sends SIGTERM and waits
  printf '\n$ kill %s   # %s\n' "${pids[$1]}" "$1"
  kill "${pids[$1]}"
  wait_for_exit "$1" 0
}

kill_member() { # kill_member NUMBER: sends SIGKILL and waits
  printf '\n$ kill -KILL %s   # aggregator-%s\n' "${pids["aggregator-$1"]}" "$1"
  kill -KILL "${pids["aggregator-$1"]}"
  wait_for_exit "aggregator-$1" 137
}

wait_for_exit() { # wait_for_exit NAME CODE: fails if the process exits with any other code
  local code=0
  wait "${pids[$1]}" 2>/dev/null || code=$?
  unset "pids[$1]"
  [ "$code" = "$2" ] || fail "$1 exited with $code, expected $2: $(tail -n 3 "$1/log")"
}

stop_all() {
  [ ${#pids[@]} -eq 0 ] || kill -KILL "${pids[@]}" 2>/dev/null || true
  wait 2>/dev/null
}

# Prints an unused loopback /24 prefix. Each machine gets its own address, so they can all use the
# default ports.
free_network() {
  local network
  for _ in $(seq 50); do
    network=127.$((RANDOM % 200 + 20)).$((RANDOM % 250))
    (exec 3<>"/dev/tcp/$network.1/5051") 2>/dev/null || {
      echo "$network"
      return
    }
  done
  fail "no free loopback addresses"
}

# Writes five audit events per second, each for a different secret. Secret names use letters because
# findings that differ only in digits have the same fingerprint.
write_audit_log() {
  local number name
  for ((number = 1; ; number++)); do
    name=$(tr 0-9 a-j <<<"$number")
    printf '{"kind":"Event","apiVersion":"audit.k8s.io/v1","auditID":"%s","stage":"ResponseComplete","verb":"get","user":{"username":"mallory"},"objectRef":{"resource":"secrets","namespace":"shop","name":"%s"},"stageTimestamp":"%s"}\n' \
      "$number" "$name" "$(date -u +%FT%T.%6NZ)"
    sleep 0.2
  done >>web-1/audit.log
}

audited_secrets() { jq -r .objectRef.name web-1/audit.log | sort; }
notified_secrets() {
  jq -r 'select(.rule == "Secret read") | .output_fields["ka.target.name"]' notifications.jsonl |
    sort
}
# Like `notified_secrets`, but omits notifications that are marked as possible duplicates.
unmarked_secrets() {
  jq -r 'select(.rule == "Secret read" and (.tiercel.possible_duplicate | not)) | .output_fields["ka.target.name"]' \
    notifications.jsonl | sort
}
are_all_notified() { [ -z "$(comm -23 <(audited_secrets) <(notified_secrets | uniq))" ]; }

# Prints how many times a member has reloaded its certificates, which it does within ten seconds of
# a change. There is no need to wait for agents, which read theirs on every connection.
reload_count() { grep -cE 'certificates .*identity=' "aggregator-$1/log" || true; }

# have_reloaded COUNT...: succeeds once members 2 to 4 have each exceeded the given reload count
have_reloaded() {
  local number=2 before
  for before in "$@"; do
    [ "$(reload_count $number)" -gt "$before" ] || return 1
    number=$((number + 1))
  done
}

leader() {
  tiercelctl --output json cluster status |
    jq -r '.leader as $id | .members[] | select(.id == $id).name'
}

# Compares the audit events with the notifications.
check_notifications() {
  step "10. Results"
  kill "${pids[writer]}"
  wait "${pids[writer]}" || true
  unset "pids[writer]"
  wait_until 60 are_all_notified || true
  local events notifications missing duplicates unmarked
  events=$(audited_secrets | wc -l)
  notifications=$(notified_secrets | uniq | wc -l)
  missing=$(comm -23 <(audited_secrets) <(notified_secrets | uniq) | wc -l)
  duplicates=$(notified_secrets | uniq -d | wc -l)
  unmarked=$(unmarked_secrets | uniq -d | wc -l)
  run "curl -s http://$network.100:8765/metrics | grep -E '^tiercel_agent_alerts_(acked_)?total'"
  run "tiercelctl cluster status | sed -n '/^COUNTER/,$ p'"
  printf '\naudit events   %5d\nnotifications  %5d\nlost           %5d\nduplicates     %5d, %d not marked as possible duplicates\n' \
    "$events" "$notifications" "$missing" "$duplicates" "$unmarked"
  [ "$events" -gt 20 ] || fail "too few audit events for a meaningful result: $events"
  [ "$missing" = 0 ] && [ "$unmarked" = 0 ] ||
    fail "alerts were lost or duplicated; see $directory"
  printf "\nno alerts lost in %d seconds; logs and config files are in %s\n" "$SECONDS" "$directory"
}
