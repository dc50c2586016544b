# Rotates, compresses and reads logs.
repeatable=yes

work() {
  mkdir log && chmod 755 log
  for number in $(seq 2000); do echo "$(date +%s) request $number"; done >log/app.log
  cat >rotate.conf <<END
$workdir/log/app.log { su root root
  rotate 3
  compress
  create 640 root adm
  postrotate
    true
  endscript
}
END
  chmod 644 rotate.conf
  logrotate --force --state "$workdir/state" rotate.conf
  logrotate --force --state "$workdir/state" rotate.conf
  zcat log/app.log.*.gz | awk '{ sum += $3 } END { print sum }'
  tail -n 5 log/app.log
}
