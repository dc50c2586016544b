# nginx serves a TLS site behind HAProxy, and both are reloaded.
tolerated=Warning

prepare() {
  add_secrets
  echo 'server { listen 8443 ssl; ssl_certificate /etc/ssl/certs/site.pem;
    ssl_certificate_key /etc/ssl/private/site.key; return 200; }' >/etc/nginx/sites-enabled/default
  cat /etc/ssl/certs/site.pem /etc/ssl/private/site.key >/etc/ssl/private/haproxy.pem
  printf '%s\n' 'listen site' ' bind :443 ssl crt /etc/ssl/private/haproxy.pem' \
    ' server one 127.0.0.1:8443 ssl verify none check' >>/etc/haproxy/haproxy.cfg
}

work() {
  # HAProxy answers 503 if its first health check runs before nginx is listening.
  systemctl start nginx
  systemctl start haproxy
  curl --silent --fail --insecure https://localhost/
  systemctl reload nginx haproxy
}
