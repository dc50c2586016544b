# An administrator backs up /etc and /root with restic.
tolerated=Warning

export RESTIC_PASSWORD=none RESTIC_REPOSITORY=/srv/restic

prepare() {
  add_secrets
  restic init --quiet
}

work() { restic backup --quiet /etc /root; }

expected_rules=('Sensitive file read by unexpected program')
attack() {
  cp /usr/bin/cat /srv/restic/restic
  /srv/restic/restic /etc/shadow >/dev/null
}
