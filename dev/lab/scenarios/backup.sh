# Cron runs the nightly backup of /etc on all hosts.

for host in "${hosts[@]}"; do
  cron "$host" root /usr/local/sbin/backup-etc
done
