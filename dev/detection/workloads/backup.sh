# A nightly backup: archive, checksum, mirror, restore and prune.
repeatable=yes

work() {
  mkdir data backups
  for number in $(seq 100); do head -c 2k /dev/urandom >"data/$number"; done
  for day in 1 2 3; do
    tar -czf "backups/$day.tar.gz" data && (cd backups && sha256sum "$day.tar.gz" >"$day.sum")
  done
  rsync -a --delete backups/ mirror/
  (cd mirror && sha256sum --quiet -c ./*.sum)
  mkdir restored && tar -C restored -xzf mirror/3.tar.gz && diff -r data restored/data
  rm mirror/1.*
  # Exclude sensitive files, because archiving them triggers a built-in rule. Exit code 1 just means
  # that /etc changed while tar was reading it.
  tar -czf etc.tar.gz --warning=no-file-changed --exclude=shadow* --exclude=gshadow* --exclude=opasswd --exclude=sudoers* \
    --exclude=ssl --exclude='ssh_host_*_key' -C / etc || [ $? = 1 ]
}
