# etckeeper commits the changes of /etc, as the job of its timer.
tolerated=Warning

prepare() {
  add_secrets
  etckeeper init >/dev/null
  useradd bob
}

work() {
  run_job etckeeper
  git -C /etc log --oneline | grep daily
}

reported=('Sensitive file read by unexpected program')
intrude() {
  printf '#!/bin/sh\ncat /etc/shadow >/dev/null\n' | install /dev/stdin /srv/etckeeper
  /srv/etckeeper
}
