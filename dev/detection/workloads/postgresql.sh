# PostgreSQL archives its WAL with three common archive commands, plus the one CloudNativePG uses.
# CloudNativePG's binary is stubbed with `true`.
tolerated=Warning

sql() { (cd / && runuser -u postgres -- psql --quiet --no-align --tuples-only --command "$1"); }
archived_count() { sql 'select archived_count from pg_stat_archiver'; }

archive_with() { # archive_with COMMAND
  local before
  before=$(archived_count)
  sql "alter system set archive_command = '$1'"
  sql 'select pg_reload_conf()'
  sql "select pg_logical_emit_message(false, 'test', '')"
  sql 'select pg_switch_wal()'
  eventually eval '[ "$(archived_count)" -gt "$before" ]'
}

prepare() {
  install -D /usr/bin/true /controller/manager
  pg_conftool set archive_mode on
  printf '[main]\npg1-path=%s\n' /var/lib/postgresql/*/main >>/etc/pgbackrest.conf
}

work() {
  systemctl start "postgresql@$(ls /etc/postgresql)-main"
  (cd / && runuser -u postgres -- pgbackrest --stanza=main stanza-create)
  archive_with /bin/true
  archive_with 'pgbackrest --config=/etc/pgbackrest.conf --stanza=main archive-push %p'
  archive_with '/controller/manager wal-archive --log-destination /controller/log/postgres.json %p'
  archive_with 'test ! -f /tmp/%f && cp %p /tmp/%f'
}

expected_rules=('Program started by a database server')
attack() { sql "copy (select 1) to program 'pgbackrest --config=/etc/pgbackrest.conf archive-push 000000010000000000000001; id'"; }
