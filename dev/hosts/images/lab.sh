# Debian 13 for the lab and the tutorials.
packages+=(
  dbus-user-session libpam-systemd openssh-server openssh-client sudo cron at anacron logrotate
  procps iproute2 tmux screen apache2 curl ca-certificates npm postgresql
)

customize() { systemctl disable postgresql.service; }
