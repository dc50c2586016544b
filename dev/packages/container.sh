# Manages a single test host for the package tests. Source this from the repository root.

readonly drop_in=etc/systemd/system/tiercel-agent.service.d/test.conf

say() { printf 'packages: %s\n' "$*"; }
fail() {
  printf 'packages: %s\n' "$*" >&2
  exit 1
}

test_hosts() { dev/hosts/hosts.sh "$directory" "$@"; }
inside() { test_hosts run web-1 "$@"; } # inside COMMAND...

stop() {
  [ $? -eq 0 ] || inside journalctl --no-pager --lines 20 --unit 'tiercel-*' || true
  test_hosts destroy
}

# Boots the host with the given files in /root, and sets `root` to its root directory.
start() { # start IMAGE FILE...
  directory=$PWD/target/hosts-$1
  root=$directory/hosts/web-1/root

  test_hosts destroy
  trap stop EXIT
  test_hosts create
  test_hosts add web-1 "$1" 10.77.0.11
  cp -r "${@:2}" "$root/root/"
  echo '127.0.0.1 localhost aggregator-1.example.org' >"$root/etc/hosts"
  test_hosts boot web-1
}

expect() { wait_until 120 "$@" || fail "timed out after 2 minutes: $*"; }

# Restricts capture to descendants of the container's systemd, excluding the rest of the machine.
limit_capture() {
  install -D -m 644 /dev/stdin "$root/$drop_in" <<END
[Service]
Environment=TIERCEL_AGENT__CAPTURE__SCOPE__PROCESS_TREE=1
END
  inside systemctl daemon-reload
}
