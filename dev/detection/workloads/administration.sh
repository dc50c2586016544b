# Inspects processes, disks, sockets, logs, accounts and packages, as an administrator would.
repeatable=yes

work() {
  ps aux >/dev/null
  ps -ef --forest >/dev/null
  top -b -n 1 >/dev/null
  df -h
  free -m
  uptime
  mount >/dev/null
  lsblk || true
  id
  groups
  getent passwd root
  ss -tlnp >/dev/null || true
  ip -brief address || true
  ip route || true
  ls -lR /etc >/dev/null 2>&1 || true
  du -sh /var/log || true
  grep -r localhost /etc/hosts
  cat /etc/os-release /proc/meminfo /proc/loadavg >/dev/null
  find /usr/share -name '*.md' >/dev/null
  find /var/log -type f -mtime -1 >/dev/null
  dpkg -l >/dev/null
  apt-cache policy bash >/dev/null
  systemctl --version >/dev/null 2>&1 || true
  last >/dev/null 2>&1 || true
  dmesg >/dev/null 2>&1 || true
  cp /etc/hosts hosts && sed -i 's/localhost/localhost local/' hosts && diff /etc/hosts hosts || true
}
