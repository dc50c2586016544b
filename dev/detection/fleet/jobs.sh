# The cron jobs, timers and monitoring agent that every host has.

prepare() {
  add_secrets
  install /dev/stdin /usr/local/sbin/backup-etc <<'END'
#!/bin/sh -e
archive=/var/backups/etc-$(hostname)-$(date +%Y%m%d-%H%M%S).tar.gz
tar -czf "$archive" -C / etc
curl -fsS -T "$archive" http://storage.example.org/backups/
rm "$archive"
touch /run/backup.done
END
  install /dev/stdin /usr/local/bin/check-api <<'END'
#!/bin/bash -e
reply=$(curl -fsS http://api.example.org/status.json)
python3 -c 'import json, sys; assert json.loads(sys.argv[1])["ok"]' "$reply"
touch /tmp/check-api.done
END
  curl -fsS -X PUT --data '{"ok": true}' http://api.example.org/status.json
  # Cron runs @reboot jobs when it starts, so there's no need to wait for the next minute.
  printf '@reboot %s\n' 'root /usr/local/sbin/backup-etc' 'nobody /usr/local/bin/check-api' \
    >/etc/cron.d/site

  echo '/var/log/shop.log {
    rotate 7
    compress
    postrotate
      systemctl kill --signal=HUP rsyslog.service
    endscript
  }' >/etc/logrotate.d/shop
  add_job rotate-logs 'logrotate --force /etc/logrotate.d/shop'
}

work() {
  rm -f /run/{crond.reboot,backup.done} /tmp/check-api.done /var/log/shop.log.1.gz
  systemctl restart cron munin-node
  seq 100 >/var/log/shop.log
  run_job rotate-logs
  test -s /var/log/shop.log.1.gz
  eventually nc -z localhost 4949
  printf 'fetch load\nquit\n' | nc localhost 4949 | grep load.value
  eventually test -e /run/backup.done -a -e /tmp/check-api.done
}
