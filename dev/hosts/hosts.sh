#!/usr/bin/env bash
# Launches disposable test hosts: systemd-nspawn containers on an isolated network.
set -euo pipefail
repository=$(realpath "$(dirname "$0")/../..")
source "$repository/dev/shell.sh"

usage() {
  cat <<'TEXT'
Usage: hosts.sh DIRECTORY COMMAND

DIRECTORY identifies one network of hosts and holds its state. All commands require root.

  create                    create the directory and the network 10.77.0.0/24
  add HOST IMAGE ADDRESS    add a host, with its filesystem at DIRECTORY/hosts/HOST/root
  boot HOST [OPTION...]     boot a host, with additional systemd-nspawn options, and wait for it
  shutdown HOST             shut down a host, keeping its files for the next boot
  run HOST COMMAND...       run a command as root, outside of any login or service
  pid HOST                  print the PID of the host's systemd, as seen from this machine
  gateway COMMAND...        run a local command on the gateway, 10.77.0.1
  serve NAME COMMAND...     like gateway, but in the background, logging to DIRECTORY/log/NAME.log
  login SSH_ARGUMENT...     run ssh on the gateway, with the key DIRECTORY/keys/login
  destroy                   kill everything, and remove the network and the directory
TEXT
}

readonly gateway_address=10.77.0.1
# Atomic Red Team's tests expect this name.
readonly interface=ens33
# The timeout is generous because several hosts may boot concurrently, possibly during a build.
readonly timeout_seconds=180

fail() {
  echo "hosts: $*" >&2
  exit 1
}

expect() { wait_until $timeout_seconds "$@" || fail "timed out waiting for: $*"; }

create() {
  [ "$(id -u)" = 0 ] || fail "test hosts require root"
  [ ! -e "$directory" ] || fail "$directory already exists"
  mkdir -p "$(dirname "$directory")"
  mkdir -m 700 "$directory" "$directory"/{hosts,keys,log}
  touch "$marker"
  ssh-keygen -q -t ed25519 -N '' -C login -f "$directory/keys/login"

  ip netns add "$network"
  ip -n "$network" link set lo up
  ip -n "$network" link add bridge up type bridge
  ip -n "$network" address add "$gateway_address/24" dev bridge
}

add() { # add HOST IMAGE ADDRESS
  local host=$directory/hosts/$1 image=$repository/.tools/images/$2 namespace=$network-$1
  [ -e "$image.recipe" ] || fail "the image is missing; run 'dev/hosts/build-image.sh $2'"

  # Keep the host's writes in memory, so that the image is never modified.
  mkdir "$host"
  mount -t tmpfs tmpfs "$host"
  mkdir -m 755 "$host"/{upper,work,root}
  mount -t overlay -o "lowerdir=$image,upperdir=$host/upper,workdir=$host/work" overlay "$host/root"
  echo "$1" | install -m 644 /dev/stdin "$host/root/etc/hostname"
  printf '127.0.0.1 localhost\n%s %s\n' "$3" "$1" | install -m 644 /dev/stdin "$host/root/etc/hosts"
  install -m 644 /dev/null "$host/root/etc/resolv.conf"

  ip netns add "$namespace"
  ip -n "$network" link add name "$1" up master bridge type veth peer $interface netns "$namespace"
  ip -n "$namespace" link set lo up
  ip -n "$namespace" link set $interface up
  ip -n "$namespace" address add "$3/24" dev $interface
  ip -n "$namespace" route add default via $gateway_address
}

boot() { # boot HOST [OPTION...]
  # Allow the capabilities and syscalls that the agent needs.
  spawn "$1" systemd-nspawn --quiet --boot --directory "$directory/hosts/$1/root" \
    --machine "$network-$1" --hostname "$1" --register=no --keep-unit --console=pipe \
    --network-namespace-path "/run/netns/$network-$1" --resolv-conf=off --link-journal=no \
    --capability=CAP_BPF,CAP_PERFMON,CAP_NET_ADMIN \
    --system-call-filter='bpf perf_event_open fanotify_init fanotify_mark' "${@:2}"
  echo $! >"$directory/hosts/$1/nspawn.pid"

  wait_until $timeout_seconds has_booted_or_exited "$1" && is_running "$1" ||
    fail "$1 failed to boot: $(tail -n 10 "$directory/log/$1.log")"
}

shutdown() { # shutdown HOST
  kill "$(nspawn_pid "$1")"
  expect has_exited "$1"
  expect remove_cgroup "$network/$1"
}

nspawn_pid() { cat "$directory/hosts/$1/nspawn.pid"; }
is_running() { grep -qs "$network-$1" "/proc/$(nspawn_pid "$1")/cmdline"; }
has_exited() { [ ! -e "/proc/$(nspawn_pid "$1")/exe" ]; }
has_booted_or_exited() { has_exited "$1" || (run "$1" systemctl is-active multi-user.target); }

pid() { # pid HOST
  [ -d "$directory/hosts/$1" ] || fail "unknown host '$1'"
  is_running "$1" && pgrep --exact --parent "$(nspawn_pid "$1")" systemd || fail "$1 is not running"
}

run() { # run HOST COMMAND...
  local init
  init=$(pid "$1") || exit
  exec nsenter --target "$init" --all --root --wd \
    env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root TERM="${TERM:-dumb}" "${@:2}"
}

gateway() { exec "${on_gateway[@]}" "$@"; }
serve() { spawn "$1" "${on_gateway[@]}" "${@:2}"; }

login() {
  gateway ssh -F none -i "$directory/keys/login" -o BatchMode=yes -o LogLevel=error \
    -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null "$@"
}

destroy() {
  local host namespace
  shopt -s nullglob

  expect remove_cgroup "$network"
  for host in "$directory"/hosts/*; do
    ! mountpoint --quiet "$host" || umount --lazy "$host"
  done
  for namespace in "/run/netns/$network"*; do ip netns delete "${namespace##*/}"; done
  rm -rf --one-file-system "$directory"
}

# Starts a background process in its own cgroup, so `destroy` can find all of its descendants.
spawn() { # spawn NAME COMMAND...
  (
    for hierarchy in $(cgroup_hierarchies); do
      mkdir -p "$hierarchy/$network/$1"
      echo $BASHPID >"$hierarchy/$network/$1/cgroup.procs"
    done
    exec setsid "${@:2}"
  ) </dev/null >>"$directory/log/$1.log" 2>&1 &
}

# Kills the processes in a cgroup and removes it. Fails if any of them hasn't exited yet.
remove_cgroup() { # remove_cgroup PATH
  local hierarchy
  for hierarchy in $(cgroup_hierarchies); do
    [ -d "$hierarchy/$1" ] || continue
    find "$hierarchy/$1" -name cgroup.procs -exec grep -hvx 0 {} + | xargs -r kill -KILL
    find "$hierarchy/$1" -depth -type d -delete || return
  done
}

# Prints the mount points of the cgroup hierarchies in which systemd tracks processes.
cgroup_hierarchies() {
  awk '$3 == "cgroup2" || ($3 == "cgroup" && $4 ~ /name=systemd/) { print $2 }' /proc/mounts
}

directory=$(realpath -m "${1:-.}")
# Namespaces and cgroups are named after the directory, so several networks can coexist.
network=tiercel-$(sha256sum <<<"$directory" | cut -c 1-8)
readonly directory network marker=$directory/.test-hosts
readonly on_gateway=(ip netns exec "$network" env 'no_proxy=*' 'NO_PROXY=*')

case ${2:-} in
  create) ;;
  destroy) [ -e "$marker" ] || exit 0 ;;
  add | boot | shutdown | run | pid | gateway | serve | login)
    [ -e "$marker" ] || fail "no test network in $directory; use 'create' first"
    ;;
  *)
    usage >&2
    exit 2
    ;;
esac
"${@:2}"
