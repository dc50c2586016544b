# Boots Debian 13 with systemd and exercises SSH logins, sudo, timers, DynamicUser services, package
# upgrades and shutdown.
repeatable=yes

# Nest the guest inside the test host, so that the agents see it boot and shut down.
test_hosts() { /mnt/dev/hosts/hosts.sh /srv/guests "$@"; }
inside() { test_hosts run guest "$@"; }

prepare() {
  test_hosts create
  test_hosts add guest debian-13 10.77.0.12
}

work() {
  test_hosts boot guest
  trap 'test_hosts shutdown guest' EXIT
  login() { inside runuser -u ann -- ssh -tt -o StrictHostKeyChecking=no ann@127.0.0.1 "$@"; }
  login uptime
  login sudo systemctl restart cron.service
  login sudo journalctl -n 5 --no-pager
  inside systemd-run --wait -p DynamicUser=yes /usr/bin/id
  inside systemd-run --wait -p User=ann -p PAMName=login -p ProtectSystem=strict \
    -p PrivateTmp=yes /usr/bin/id
  inside systemd-run --on-active=1 --timer-property=AccuracySec=100ms /usr/bin/touch /run/timer-ran
  inside systemctl start dpkg-db-backup.service systemd-tmpfiles-clean.service \
    apt-daily-upgrade.service logrotate.service
  inside sh -c 'DEBIAN_FRONTEND=noninteractive apt-get -y --reinstall install /var/cache/upgrades/*.deb'
  eventually inside test -e /run/timer-ran
  eventually inside test -e /tmp/cron-ran
}
