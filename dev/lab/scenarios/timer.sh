# On every host, a systemd timer runs a report that reads /etc/shadow.

last_run() { # last_run HOST
  on "$1" systemctl show --value --property=ExecMainExitTimestampMonotonic password-report.service
}
has_run_since() { [[ $(last_run "$1") -gt $2 ]]; } # has_run_since HOST TIME

for host in "${hosts[@]}"; do
  before=$(last_run "$host")
  on "$host" systemctl restart password-report.timer
  expect has_run_since "$host" "$before"
done
