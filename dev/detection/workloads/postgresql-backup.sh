# Runs PostgreSQL with two common archive commands, then takes a dump and a base backup.
repeatable=yes

work() {
  bin=$(echo /usr/lib/postgresql/*/bin)
  chown postgres . && mkdir archive && chown postgres archive
  as_postgres() { runuser -u postgres -- "$bin/$1" "${@:2}"; }
  sql() { as_postgres psql -h "$workdir" -qAt -c "$1"; }
  as_postgres initdb --no-sync -D data
  cat >>data/postgresql.conf <<END
listen_addresses = ''
unix_socket_directories = '$workdir'
archive_mode = on
archive_command = 'cp %p ../archive/%f'
END
  as_postgres pg_ctl -D data -l log -w start
  trap 'as_postgres pg_ctl -D data -w stop' EXIT
  sql 'create table orders as select generate_series(1, 1000)'
  sql 'select pg_switch_wal()'
  eventually test -e archive/000000010000000000000001
  sql "alter system set archive_command = 'test ! -f $workdir/archive/%f.gz && gzip < %p > $workdir/archive/%f.gz'"
  sql 'select pg_reload_conf()'
  as_postgres pg_dump -h "$workdir" -f dump.sql postgres
  as_postgres pg_basebackup -h "$workdir" --no-sync --checkpoint fast -D backup
  eventually eval 'ls archive/*.gz'
}
