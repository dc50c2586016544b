# Debian 13 with the tools for all workloads and for Atomic Red Team.
source ./detection-quick.sh

packages+=(sudo cron at logrotate rsyslog psmisc iproute2 iputils-ping net-tools wget whiptail)

# Atomic Red Team.
packages+=(
  python3-requests perl libpam0g-dev binutils gdb strace ed vim xxd emacs-nox tcpdump bind9-dnsutils
  sshpass whois zip gpg ufw iptables nftables libcap2-bin kmod netcat-openbsd socat file
)

# Server workloads.
packages+=(
  acl aide ansible-core apache2 borgbackup certbot cups debsums dehydrated dnsmasq dovecot-imapd
  etckeeper fail2ban gawk gitweb haproxy libfcgi-bin lighttpd logwatch lynis monit
  monitoring-plugins-basic munin-node nagios-nrpe-plugin nagios-nrpe-server needrestart nginx pebble
  pgbackrest php-fpm postfix prometheus-node-exporter rclone redis-server restic rkhunter rsnapshot
  sqlite3 supervisor systemd-container unattended-upgrades webhook
)

# Developer workloads.
packages+=(
  apt-utils buildah buildbot buildbot-worker cargo cpanminus default-jdk-headless docker-buildx
  docker-cli docker.io g++ librust-itoa-dev node-ms npm python3-dev python3-setuptools python3-venv
  python3-wheel-whl
)

customize() {
  enable_only ssh cron rsyslog

  # Hosts can't reach a registry, so the fake internet serves these packages to apt, pip and npm.
  mkdir /var/cache/mirror
  cd /var/cache/mirror
  apt-get -qq download hello
  apt-ftparchive packages . >Packages
  cp /usr/share/python-wheels/wheel-*.whl .
  tar -C /usr/share/nodejs --dereference -czf ms.tgz ms
}
