# Functions for the scripts in `workloads`.

prepare() { :; }

# add_job NAME COMMAND: installs a command as the job of the timer NAME.timer.
add_job() {
  printf '#!/bin/sh -e\n%s\n' "$2" | install /dev/stdin "/usr/local/sbin/$1"
  printf '[Service]\nType=oneshot\nEnvironment=HOME=/root\nExecStart=/usr/local/sbin/%s\n' "$1" \
    >"/etc/systemd/system/$1.service"
  printf '[Timer]\nOnCalendar=yearly\n' >"/etc/systemd/system/$1.timer"
  systemctl daemon-reload
}

# run_job NAME: runs the job of a timer now, and waits for its end.
run_job() {
  systemctl start "$1.service" || {
    journalctl --unit="$1.service" --lines=15 --output=cat
    return 1
  }
}

# Gives the machine the private keys and credentials that servers typically have.
add_secrets() {
  mkdir -p /etc/ssl/private /root/.aws
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=server \
    -keyout /etc/ssl/private/site.key -out /etc/ssl/certs/site.pem 2>/dev/null
  ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
  echo '[default]' >/root/.aws/credentials
}

eventually() { # eventually COMMAND...
  local attempt
  for attempt in {1..150}; do
    if "$@" >/dev/null 2>&1; then return; fi
    sleep 0.2
  done
  "$@"
}
