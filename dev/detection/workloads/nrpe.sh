# A Nagios server polls NRPE, which runs standard plugins and a local script through a shell.

readonly plugins=/usr/lib/nagios/plugins

prepare() {
  install /dev/stdin /usr/local/bin/check_sshd <<'END'
#!/bin/sh -e
systemctl is-active --quiet ssh
ss -ltn | grep -q ':22 '
echo "OK: sshd is listening on $(hostname), kernel $(uname -r)"
END
  cat >/etc/nagios/nrpe.d/local.cfg <<END
allowed_hosts=10.77.0.0/24
command[disk]=$plugins/check_disk -w 1% -c 1% -p /
command[processes]=$plugins/check_procs -w 500 -c 900
command[users]=$plugins/check_users -w 50 -c 90
command[gateway]=$plugins/check_tcp -H 10.77.0.1 -p 443
command[website]=$plugins/check_http -H shop.example.org
command[sshd]=/usr/local/bin/check_sshd
END
}

work() {
  systemctl start nagios-nrpe-server
  eventually $plugins/check_nrpe -H server
  for check in disk processes users gateway website sshd; do
    $plugins/check_nrpe -H server -t 60 -c $check
  done
}
