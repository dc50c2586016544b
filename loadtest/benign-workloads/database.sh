# Uses SQLite and Redis.
need sqlite3
sqlite3 shop.db \
  "create table orders (id integer primary key, item text); insert into orders (item) values ('a'), ('b'); select count(*) from orders;"
sqlite3 shop.db .dump | gzip >backup.sql.gz
need redis-server redis-cli
port=$PORT
redis-server --bind 127.0.0.1 --port "$port" --dir "$T" --daemonize no >redis.log &
trap 'redis-cli -p "$port" shutdown nosave || true' EXIT
until_true "redis-cli -p $port ping | grep -q PONG"
for number in $(seq 50); do redis-cli -p "$port" set "key$number" "$number" >/dev/null; done
redis-cli -p "$port" bgsave
until_true "test -e $T/dump.rdb"
