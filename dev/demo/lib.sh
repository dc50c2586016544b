# Helpers shared by the demo's scripts.

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
readonly root
source "$root/dev/shell.sh"
readonly bin=${TIERCEL_BIN_DIR:-$root/target/debug}
# The user's files, and the ones that root owns during live capture.
readonly demo=$root/.demo live=/run/tiercel-demo

fail() {
  printf 'demo: %s\n' "$*" >&2
  exit 1
}

# Runs live.sh as root.
run_live() { # run_live ARGUMENT...
  local command=(env "TIERCEL_BIN_DIR=$bin" "$root/dev/demo/live.sh" "$@")
  if [ "$(id -u)" -eq 0 ]; then "${command[@]}"; else
    sudo --prompt "[sudo] password for %p, to $1 the demo's agent: " "${command[@]}"
  fi
}

# Prints a process's start time in clock ticks. Used to detect PID reuse.
start_ticks() { sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | awk '$1 != "Z" { print $20 }'; }

# start_daemon PREFIX COMMAND...: writes PREFIX.pid and PREFIX.log
start_daemon() {
  setsid "${@:2}" </dev/null >"$1.log" 2>&1 &
  echo "$! $(start_ticks $!)" >"$1.pid"
}

has_exited() { [ -z "$2" ] || [ "$(start_ticks "$1")" != "$2" ]; } # has_exited PID TICKS

# stop_daemon PREFIX: sends SIGTERM, then SIGKILL after 15 s
stop_daemon() {
  local pid ticks
  [ -r "$1.pid" ] || return 0
  read -r pid ticks <"$1.pid"
  has_exited "$pid" "$ticks" || kill -TERM "$pid"
  wait_until 15 has_exited "$pid" "$ticks" || kill -KILL "$pid"
}

# Stops what runs without root, and removes its files.
stop_own_processes() {
  [ ! -e "$demo" ] || [ -w "$demo" ] || fail "$demo belongs to another user; run 'sudo make demo-stop'"
  stop_daemon "$demo/agent"
  stop_daemon "$demo/aggregator"
  rm -rf "$demo"
}

# start_agent DIRECTORY INGEST_PORT STATUS_PORT: reads the capture and response settings from stdin
start_agent() {
  install -m 600 -t "$1" "$demo"/certs/{ca.pem,"agent-$(uname -n)".{pem,key}}
  cat - /dev/fd/3 >"$1/agent.yaml" 3<<YAML
uplink:
  aggregators: ["127.0.0.1:$2"]
  server_name: localhost
  tls: {ca_file: $1/ca.pem, cert_file: $1/agent-$(uname -n).pem, key_file: $1/agent-$(uname -n).key}
  spool: {directory: $1/spool}
webserver: {listen: 127.0.0.1:$3}
YAML
  start_daemon "$1/agent" "$bin/tiercel-agent" run --config "$1/agent.yaml"
  wait_until 60 curl -sf --noproxy '*' "http://127.0.0.1:$3/readyz" ||
    fail "the agent is not ready after 60 s: $(tail -n 5 "$1/agent.log")"
}
