# An administrator looks around. Unlike the other scripts, `work` runs in her SSH session.

prepare() {
  useradd --create-home --shell /bin/bash ann
  echo 'ann ALL=NOPASSWD: ALL' >/etc/sudoers.d/ann
  install -D --owner=ann /root/.ssh/authorized_keys /home/ann/.ssh/authorized_keys
}

work() {
  uptime
  df -h /
  sudo ss -tlnp | grep sshd
  sudo journalctl --unit=cron --lines=5
  sudo vim -es -c q /etc/nginx/nginx.conf
  sudo podman ps --all
  sudo run-container --entrypoint=nginx proxy -t
  dig +short api.example.org | grep .
}
