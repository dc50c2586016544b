# Starts cron and waits for a job to run.
repeatable=yes

prepare() {
  echo "* * * * * root df -h >/dev/null; find /srv -name '*.tmp' -mmin +60 -delete; date >>/srv/cron-ran" \
    >/etc/cron.d/cleanup
}

work() {
  rm -f /srv/cron-ran
  systemctl restart cron
  eventually test -s /srv/cron-ran
}
