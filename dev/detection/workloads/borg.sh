# A nightly job saves /etc and /root with borg and with tar.
tolerated=Warning

prepare() {
  add_secrets
  borg init --encryption=none /srv/borg
  add_job nightly-backup 'borg create "/srv/borg::{now}" /etc /root; tar -czf /srv/etc.tar.gz -C / etc root'
}

work() { run_job nightly-backup; }

# The intruder runs the script of the job.
reported=('Sensitive file read by unexpected program')
intrude() { /usr/local/sbin/nightly-backup; }
