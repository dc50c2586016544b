# A nightly rsnapshot job copies /etc and the home directories, and rotates out the oldest copy.
tolerated=Warning

prepare() {
  add_secrets
  echo uptime >/root/.bash_history
  useradd -m --skel /root ann
  sed -i 's/^retain\talpha.*/retain\talpha\t2/' /etc/rsnapshot.conf
  add_job nightly-backup 'rsnapshot alpha'
}

work() {
  for _ in 1 2 3; do run_job nightly-backup; done
  test -s /var/cache/rsnapshot/alpha.1/localhost/home/ann/.ssh/authorized_keys
}
