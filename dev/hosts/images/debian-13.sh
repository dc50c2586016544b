# A stock Debian 13 server for the `booted-debian` workload, with a user, a cron job and packages to
# reinstall.
variant=important
packages+=(libpam-systemd openssh-server sudo cron logrotate procps)

customize() {
  useradd --create-home ann
  echo 'ann ALL=NOPASSWD: ALL' >/etc/sudoers.d/ann
  runuser -u ann -- ssh-keygen -q -t ed25519 -N '' -f /home/ann/.ssh/id_ed25519
  cp /home/ann/.ssh/{id_ed25519.pub,authorized_keys}
  echo '* * * * * ann touch /tmp/cron-ran' >/etc/cron.d/work

  mkdir /var/cache/upgrades
  cd /var/cache/upgrades
  apt-get -qq download openssh-server sudo cron systemd libc-bin
}
