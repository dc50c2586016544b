# An administrator saves /etc and /root with restic.
tolerated=Warning

export RESTIC_PASSWORD=none RESTIC_REPOSITORY=/srv/restic

prepare() {
  add_secrets
  restic init --quiet
}

work() { restic backup --quiet /etc /root; }

reported=('Sensitive file read by unexpected program')
intrude() {
  cp /usr/bin/cat /srv/restic/restic
  /srv/restic/restic /etc/shadow >/dev/null
}
