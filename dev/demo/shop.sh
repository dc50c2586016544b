# Starts, attacks and stops the demo's service. The service runs as `nobody`, in a cgroup of its own
# and outside your login, like any other daemon. Starting and stopping it requires root. Source lib.sh first.

readonly shop_unit=demo-shop.service shop_home=$live/shop

has_systemd() { [ -d /run/systemd/system ]; }

# Prints the service's cgroup directory. Fails without cgroup v2.
shop_cgroup() {
  local mount
  mount=$(awk '$3 == "cgroup2" { print $2; exit }' /proc/mounts)
  [ -n "$mount" ] || return
  if has_systemd; then echo "$mount/system.slice/$shop_unit"; else echo "$mount/$shop_unit"; fi
}

start_shop() { # start_shop PORT
  install -d "$live" "$shop_home" "$shop_home"/{.cache,.ssh}
  install -m 644 "$root/dev/demo/shop.pl" "$shop_home.pl"
  echo DATABASE_PASSWORD=not-a-secret >"$shop_home/.env"
  chown -R nobody "$shop_home"

  local command=(env -i --chdir "$shop_home" PATH=/usr/bin:/bin setpriv --no-new-privs --clear-groups
    --reuid nobody --regid "$(id -g nobody)" perl "$shop_home.pl" "$1")
  if has_systemd; then
    systemd-run --quiet --collect --unit $shop_unit "${command[@]}"
  else
    mkdir "$(shop_cgroup)"
    (
      echo $BASHPID >"$(shop_cgroup)/cgroup.procs"
      [ ! -e /proc/self/loginuid ] || printf 4294967295 >/proc/self/loginuid
      exec setsid --fork "${command[@]}" </dev/null >/dev/null 2>&1
    )
  fi
  # A connection would start the intrusion, so look for the listening socket instead.
  wait_until 30 grep -q "$(printf ':%04X 00000000:0000 0A' "$1")" /proc/net/tcp || fail "the service did not start"
}

attack_shop() { # attack_shop PORT
  curl --silent --show-error --noproxy '*' --interface 127.0.0.66 "http://127.0.0.1:$1/checkout" >/dev/null
}

stop_shop() {
  local cgroup
  cgroup=$(shop_cgroup) && [ -d "$cgroup" ] || return 0
  if has_systemd; then
    systemctl stop $shop_unit
  else
    # shellcheck disable=SC2046 # one word per PID
    kill -KILL $(<"$cgroup/cgroup.procs") 2>/dev/null || true
    wait_until 15 rmdir "$cgroup"
  fi
}
