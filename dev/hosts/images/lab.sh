# Debian 13 for the lab and the tutorials.
packages+=(
  dbus-user-session libpam-systemd openssh-server openssh-client sudo cron at anacron logrotate
  procps iproute2 tmux screen apache2 curl ca-certificates npm postgresql
  busybox-static docker-cli docker.io
)

customize() {
  systemctl disable postgresql.service containerd.service docker.service docker.socket

  # Hosts can't reach a mirror, so they upgrade by reinstalling these packages.
  mkdir /var/cache/upgrades
  cd /var/cache/upgrades
  apt-get -qq download apache2 apache2-bin at cron openssh-server
}
