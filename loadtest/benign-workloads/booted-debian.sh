# Boots Debian 13 with systemd: logins with SSH, sudo, timers, services with a dynamic user,
# upgrades, and the shutdown.
need systemd-nspawn nsenter
image=$(dirname "$0")/../../.tools/trixie
[ -d "$image" ] || skip "no image of Debian 13: run dev/setup.sh benign"
systemd-nspawn --quiet --directory "$image" --volatile=overlay --register=no --keep-unit \
  --private-network --console=pipe --boot </dev/null >boot.log 2>&1 &
machine=$!
trap 'kill "$machine"; wait' EXIT
inside() {
  nsenter -t "$(pgrep -P "$machine")" -a -r -w env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin \
    HOME=/root "$@"
}
until_true 'inside systemctl is-active --quiet ssh.service multi-user.target' 60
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
until_true 'inside test -e /run/timer-ran'
until_true 'inside test -e /tmp/cron-ran' 70
