# Helpers shared by start.sh and stop.sh.

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
readonly root
source "$root/dev/shell.sh"
readonly demo=$root/.demo
readonly bin=${TIERCEL_BIN_DIR:-$root/target/debug}
readonly cgroup_name=tiercel-demo

say() { printf '%s\n' "$*"; }
fail() {
  printf 'demo: %s\n' "$*" >&2
  exit 1
}

# Prints the cgroup v2 mount point, if any.
cgroup2_mount() { awk '$3 == "cgroup2" { print $2; exit }' /proc/mounts; }

# Prints a process's start time in clock ticks. Used to detect PID reuse.
start_ticks() { sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | awk '{ print $20 }'; }

save_pid() { # save_pid NAME PID
  printf '%s %s\n' "$2" "$(start_ticks "$2")" >"$demo/run/$1.pid"
}

is_running() { # is_running NAME
  local pid ticks
  [ -r "$demo/run/$1.pid" ] || return 1
  read -r pid ticks <"$demo/run/$1.pid"
  [ -n "$ticks" ] && [ "$(start_ticks "$pid")" = "$ticks" ]
}

stop() { # stop NAME: sends SIGTERM, then SIGKILL after 15 s
  local pid ticks
  is_running "$1" || {
    rm -f "$demo/run/$1.pid"
    return 0
  }
  read -r pid ticks <"$demo/run/$1.pid"
  kill -TERM "$pid" 2>/dev/null
  for _ in $(seq 150); do
    is_running "$1" || {
      say "stopped $1 (pid $pid)"
      rm -f "$demo/run/$1.pid"
      return 0
    }
    sleep 0.1
  done
  kill -KILL "$pid" 2>/dev/null
  say "killed $1 (pid $pid): still running 15 s after SIGTERM"
  rm -f "$demo/run/$1.pid"
}

stop_all() {
  stop agent
  stop aggregator
  local cgroup
  cgroup=$(cgroup2_mount)
  [ -z "$cgroup" ] || [ ! -d "$cgroup/$cgroup_name" ] ||
    rmdir "$cgroup/$cgroup_name" 2>/dev/null || true
}
