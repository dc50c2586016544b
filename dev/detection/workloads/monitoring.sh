# Monit and the node exporter monitor a host running Redis, dnsmasq and a Supervisor worker.
tolerated=Warning

prepare() {
  printf '[program:worker]\ncommand=/bin/sh -c "exec sleep 600"\nuser=www-data\n' >/etc/supervisor/conf.d/worker.conf
  printf 'check process redis matching redis-server\n if failed port 6379 protocol redis then alert\n' \
    >/etc/monit/conf.d/redis
  printf 'check program disk with path "/bin/sh -c df"\n if status != 0 then alert\n' >/etc/monit/conf.d/disk
}

work() {
  systemctl start redis-server dnsmasq supervisor prometheus-node-exporter
  redis-cli bgsave
  monit -v validate 2>&1 | grep 'succeeded testing protocol'
  eventually curl --silent --fail --output /dev/null http://localhost:9100/metrics
  eventually supervisorctl status worker
  dig +short @127.0.0.1 example.org
}
