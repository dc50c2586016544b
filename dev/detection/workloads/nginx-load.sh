# Puts nginx under load, then reloads it and rotates its access log. The workers are unprivileged.
repeatable=yes

work() {
  mkdir -p site logs && chmod 755 . site
  for size in 1 10 100; do head -c "${size}k" /dev/urandom >"site/$size"; done
  port=8080
  cat >nginx.conf <<END
user www-data;
worker_processes 2;
pid $workdir/nginx.pid;
error_log $workdir/logs/error.log;
events { worker_connections 256; }
http {
  access_log $workdir/logs/access.log;
  client_body_temp_path $workdir/body; proxy_temp_path $workdir/proxy; fastcgi_temp_path $workdir/fastcgi; uwsgi_temp_path $workdir/uwsgi; scgi_temp_path $workdir/scgi;
  server { listen 127.0.0.1:$port; root $workdir/site; autoindex on; }
}
END
  nginx -c "$workdir/nginx.conf" -t
  nginx -c "$workdir/nginx.conf"
  trap 'nginx -c "$workdir/nginx.conf" -s quit; eventually eval "! test -e $workdir/nginx.pid"' EXIT
  eventually curl -sf -o /dev/null http://127.0.0.1:$port/
  for round in 1 2 3 4 5; do
    curl -s -Z --parallel-max 20 -o /dev/null "http://127.0.0.1:$port/[1-1]?[1-200]" \
      -o /dev/null "http://127.0.0.1:$port/100?[1-100]"
    [ "$round" != 2 ] || nginx -c "$workdir/nginx.conf" -s reload
    [ "$round" != 3 ] || {
      mv logs/access.log logs/access.log.1
      nginx -c "$workdir/nginx.conf" -s reopen
      gzip logs/access.log.1
    }
  done
}
