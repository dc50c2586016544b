# Containers configure themselves at startup, however they are started and however long they wait.

run_container() { # run_container COMMAND...
  podman run --rm --interactive --network none --ulimit nofile=1024:1024 --ulimit nproc=1000:1000 \
    --volume /srv/app:/app --rootfs /mnt/.tools/images/detection:O "$@"
}

prepare() {
  configure_podman
  mkdir /srv/app
  install /dev/stdin /srv/app/start.sh <<'END'
#!/usr/bin/env bash
set -e
sleep "$1"
echo 'server_tokens off;' >/etc/nginx/conf.d/api.conf
find /etc/nginx -name nginx.conf -exec sed -i 's/worker_processes .*/worker_processes 1;/' {} +
echo "app:x:4711:0::/app:/sbin/nologin" >>/etc/passwd
cp /usr/share/ca-certificates/mozilla/ISRG_Root_X1.crt /usr/local/share/ca-certificates/shop.crt
update-ca-certificates
echo '@daily true' | crontab -u www-data -
keytool -importcert -noprompt -cacerts -storepass changeit -alias shop \
  -file /usr/local/share/ca-certificates/shop.crt
python3 "$(echo /usr/share/python-wheels/pip-*.whl)/pip" install --quiet --break-system-packages \
  --no-index --no-deps --ignore-installed /var/cache/mirror/wheel-*.whl
exec wheel version
END
}

work() {
  run_container /app/start.sh 0
  run_container /app/start.sh 16
  run_container timeout 60 /app/start.sh 0
  run_container sh -c 'sleep 1; sed -i s/80/8080/ /etc/nginx/sites-available/default'
}

# The application isn't part of the entrypoint, and neither are its commands. Each attempt raises
# a different rule.
expected_rules=(
  'File written under /etc'
  'Account database changed by unexpected program'
  'Root certificate added'
  'System binary added or changed'
)
attack() {
  echo 'import os; open("/etc/app.conf", "w"); os.system("echo >>/etc/passwd")' >/srv/app/worker.py
  run_container sh -c 'python3 /app/worker.py; true'
  run_container sh -c 'job="echo >/usr/local/share/ca-certificates/a.crt"; sh -c "$job"; true'
  echo 'cp /bin/true /usr/bin/job' | run_container bash
}
