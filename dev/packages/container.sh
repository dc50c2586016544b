# A container of Debian with systemd, for the tests of the packages. They run in the root of the
# repository.

readonly drop_in=etc/systemd/system/tiercel-agent.service.d/test.conf

say() { printf 'packages: %s\n' "$*"; }
fail() {
  printf 'packages: %s\n' "$*" >&2
  exit 1
}

stop() {
  [ $? -eq 0 ] || inside journalctl --no-pager --lines 20 --unit 'tiercel-*' || true
  kill "$container" 2>/dev/null || true
  wait "$container" 2>/dev/null || true
  rm -rf "$root"
}

# Starts the container with these files in /root, and waits for its systemd. It has its own loopback
# interface and no other network. Its root directory is in the variable `root`.
start() { # start DEBIAN_RELEASE FILE...
  local base=$PWD/target/debian-$1
  root=$base-test

  [ -e "$base/etc" ] ||
    mmdebstrap --quiet --variant=minbase --include=systemd-sysv,dbus,curl "$1" "$base"
  rm -rf "$root"
  cp -a "$base" "$root"
  cp -r "${@:2}" "$root/root/"
  echo '127.0.0.1 localhost aggregator-1.example.org' >"$root/etc/hosts"
  echo web-1 >"$root/etc/hostname"
  systemd-nspawn --quiet --directory "$root" --register=no --keep-unit --private-network \
    --console=pipe \
    --capability=CAP_BPF,CAP_PERFMON \
    --system-call-filter='bpf perf_event_open fanotify_init fanotify_mark' \
    --boot </dev/null >"$root.log" 2>&1 &
  container=$!
  trap stop EXIT
  expect inside systemctl is-active --quiet multi-user.target
}

# Runs a command in the container.
inside() {
  local init
  init=$(pgrep -P "$container")
  nsenter -t "$init" -a -r -w env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin "$@"
}

expect() { wait_until 120 "$@" || fail "no success within 2 minutes: $*"; }

# Lets the agent capture only what the systemd of the container starts, not the rest of the machine.
limit_capture() {
  install -D -m 644 /dev/stdin "$root/$drop_in" <<END
[Service]
Environment=TIERCEL_AGENT__CAPTURE__SCOPE__PROCESS_TREE=1
END
  inside systemctl daemon-reload
}
