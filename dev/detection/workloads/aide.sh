# AIDE checks /etc and /root against its database.
tolerated=Warning

prepare() {
  add_secrets
  printf '%s\n' database_{in,out}=file:/srv/aide.db '/etc p+sha256' '/root p+sha256' |
    sed '2s/$/.new/' >/srv/aide.conf
  aide --config=/srv/aide.conf --init >/dev/null
  mv /srv/aide.db.new /srv/aide.db
}

work() { aide --config=/srv/aide.conf --check; }
