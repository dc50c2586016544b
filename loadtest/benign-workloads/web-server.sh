# nginx with unprivileged workers under load, with a reload and a log rotation.
need nginx curl
mkdir -p site logs && chmod 755 . site
for size in 1 10 100; do head -c "${size}k" /dev/urandom >"site/$size"; done
port=$PORT
cat >nginx.conf <<END
user www-data;
worker_processes 2;
pid $T/nginx.pid;
error_log $T/logs/error.log;
events { worker_connections 256; }
http {
  access_log $T/logs/access.log;
  client_body_temp_path $T/body; proxy_temp_path $T/proxy; fastcgi_temp_path $T/fastcgi; uwsgi_temp_path $T/uwsgi; scgi_temp_path $T/scgi;
  server { listen 127.0.0.1:$port; root $T/site; autoindex on; }
}
END
nginx -c "$T/nginx.conf" -t
nginx -c "$T/nginx.conf"
trap 'nginx -c "$T/nginx.conf" -s quit; until_true "! test -e $T/nginx.pid"' EXIT
until_true "curl -sf -o /dev/null http://127.0.0.1:$port/"
for round in 1 2 3 4 5; do
  curl -s -Z --parallel-max 20 -o /dev/null "http://127.0.0.1:$port/[1-1]?[1-200]" \
    -o /dev/null "http://127.0.0.1:$port/100?[1-100]"
  [ "$round" != 2 ] || nginx -c "$T/nginx.conf" -s reload
  [ "$round" != 3 ] || {
    mv logs/access.log logs/access.log.1
    nginx -c "$T/nginx.conf" -s reopen
    gzip logs/access.log.1
  }
done
