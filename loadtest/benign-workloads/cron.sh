# Runs a cron job. The daemon sees only the crontab of this workload, in a private mount namespace.
need cron unshare
mkdir -m 755 cron.d
echo "* * * * * root date >> $T/ran; df -h > /dev/null; find $T -name '*.tmp' -mmin +60 -delete" \
  >cron.d/benign
unshare --mount bash -c "
  mount --bind '$T/cron.d' /etc/cron.d
  mount -t tmpfs none /var/spool/cron && mkdir -p /var/spool/cron/crontabs
  mount -t tmpfs none /run && exec cron -f" &
daemon=$!
trap 'kill $daemon' EXIT
until_true "test -s $T/ran" 80
