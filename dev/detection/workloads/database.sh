# Writes to SQLite and Redis databases, and dumps both to disk.
repeatable=yes

work() {
  sqlite3 shop.db \
    "create table orders (id integer primary key, item text); insert into orders (item) values ('a'), ('b'); select count(*) from orders;"
  sqlite3 shop.db .dump | gzip >backup.sql.gz
  redis-server --bind 127.0.0.1 --dir "$workdir" --daemonize no >redis.log &
  trap 'redis-cli shutdown nosave || true' EXIT
  eventually eval "redis-cli ping | grep -q PONG"
  for number in $(seq 50); do redis-cli set "key$number" "$number" >/dev/null; done
  redis-cli bgsave
  eventually test -e $workdir/dump.rdb
}
