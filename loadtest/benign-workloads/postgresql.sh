# PostgreSQL with two usual archive commands, a dump and a base backup.
bin=$(dirname "$(find /usr/lib/postgresql -name initdb -print -quit 2>/dev/null || true)")
need "$bin/initdb" runuser
chmod 755 "$SHARED/.." && chown postgres . && mkdir archive && chown postgres archive
as_owner() { runuser -u postgres -- "$bin/$1" "${@:2}"; }
sql() { as_owner psql -h "$T" -p "$PORT" -qAt -c "$1"; }
as_owner initdb --no-sync -D data
cat >>data/postgresql.conf <<END
port = $PORT
listen_addresses = ''
unix_socket_directories = '$T'
archive_mode = on
archive_command = 'cp %p ../archive/%f'
END
as_owner pg_ctl -D data -l log -w start
trap 'as_owner pg_ctl -D data -w stop' EXIT
sql 'create table orders as select generate_series(1, 1000)'
sql 'select pg_switch_wal()'
until_true 'test -e archive/000000010000000000000001'
sql "alter system set archive_command = 'test ! -f $T/archive/%f.gz && gzip < %p > $T/archive/%f.gz'"
sql 'select pg_reload_conf()'
as_owner pg_dump -h "$T" -p "$PORT" -f dump.sql postgres
as_owner pg_basebackup -h "$T" -p "$PORT" --no-sync --checkpoint fast -D backup
until_true 'ls archive/*.gz'
