# Application containers with typical entrypoints. They are redeployed every day.

prepare() {
  pip=$(echo /usr/share/python-wheels/pip-*.whl)
  python3 "$pip/pip" install --quiet --break-system-packages --no-index "$pip"

  add_image proxy 'rm etc/nginx/sites-enabled/*
    echo "server { listen 8080; location / { proxy_pass http://\$API/; } }" >app/api.template' <<'END'
#!/bin/sh -e
until nc -z "${API%:*}" "${API#*:}"; do sleep 1; done
envsubst '$API' </app/api.template >/etc/nginx/conf.d/api.conf
sed -i 's/^worker_processes .*/worker_processes 1;/' /etc/nginx/nginx.conf
exec nginx -g 'daemon off;'
END
  add_service proxy root 'run-container --name=proxy --env=API=127.0.0.1:8081 proxy'

  # The API is slow to start, so the proxy has to wait for it.
  add_image api 'chmod g=u etc/passwd' <<'END'
#!/bin/sh -e
if ! whoami >/dev/null 2>&1; then
  echo "api:x:$(id -u):0:API:/app:/sbin/nologin" >>/etc/passwd
fi
sleep 16
exec node -e 'require("http").createServer((_, r) => r.end(os.userInfo().username)).listen(8081)'
END
  add_service api root 'run-container --name=api --user=12345:0 --passwd=false api'

  add_image notebook "echo $mirror/$(basename /var/cache/mirror/*.whl) >app/requirements.txt" <<'END'
#!/bin/bash -e
pip install --quiet --break-system-packages --no-index --requirement /app/requirements.txt
wheel version >/app/version
exec tini -- python3 -m http.server --directory /app 8082
END
  add_service notebook root 'run-container --name=notebook notebook'

  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=corporate \
    -keyout /dev/null -out /srv/corporate.crt 2>/dev/null
  add_image exporter 'cp /srv/corporate.crt app' <<'END'
#!/bin/sh -e
cp /app/corporate.crt /usr/local/share/ca-certificates/
update-ca-certificates
openssl verify /app/corporate.crt
exec python3 -c '
import boto3
s3 = boto3.client("s3", endpoint_url="http://storage.example.org")
s3.put_object(Bucket="exports", Key="orders.csv", Body=b"1,book")
assert s3.get_object(Bucket="exports", Key="orders.csv")["Body"].read() == b"1,book"'
END
  add_job exporter 'run-container --init --init-path=/usr/bin/tini-static \
    --volume=/mnt/sdk:/opt/sdk:ro --env=PYTHONPATH=/opt/sdk exporter'
}

work() {
  systemctl start proxy api notebook
  run_job exporter
  eventually responds localhost:8082/version wheel
  eventually responds localhost:8080 api
  podman stop --time=0 proxy api notebook
  systemctl stop proxy api notebook
}
