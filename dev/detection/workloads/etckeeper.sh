# etckeeper's timer job commits changes to /etc.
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

expected_rules=('Sensitive file read by unexpected program')
attack() {
  printf '#!/bin/sh\ncat /etc/shadow >/dev/null\n' | install /dev/stdin /srv/etckeeper
  /srv/etckeeper
}
