# A nightly job backs up /etc and /root with Borg and tar.
tolerated=Warning

prepare() {
  add_secrets
  borg init --encryption=none /srv/borg
  add_job nightly-backup 'borg create "/srv/borg::{now}" /etc /root; tar -czf /srv/etc.tar.gz -C / etc root'
}

work() { run_job nightly-backup; }

# The attacker runs the job's script directly.
expected_rules=('Sensitive file read by unexpected program')
attack() { /usr/local/sbin/nightly-backup; }
