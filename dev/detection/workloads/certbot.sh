# Certbot obtains and renews a certificate from the Pebble test CA.
tolerated=Warning

export REQUESTS_CA_BUNDLE=/srv/pebble.pem

prepare() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost \
    -addext subjectAltName=DNS:localhost -keyout /srv/pebble.key -out /srv/pebble.pem 2>/dev/null
  echo '{"pebble": {"listenAddress": "127.0.0.1:14000", "httpPort": 80, "tlsPort": 443,
    "certificate": "/srv/pebble.pem", "privateKey": "/srv/pebble.key"}}' >/srv/pebble.json
  systemd-run --setenv=PEBBLE_VA_{ALWAYS_VALID,NOSLEEP}=1 --setenv=PEBBLE_WFE_NONCEREJECT=0 \
    pebble -config /srv/pebble.json
  eventually nc -z localhost 14000
}

work() {
  certbot certonly --non-interactive --agree-tos --register-unsafely-without-email --standalone \
    --server https://localhost:14000/dir --domain shop.example.org
  certbot renew --force-renewal --no-random-sleep-on-renew
  test -e /etc/letsencrypt/archive/shop.example.org/privkey2.pem
}

expected_rules=('Sensitive file read by unexpected program')
attack() { certbot renew --force-renewal --no-random-sleep-on-renew --pre-hook 'cat /etc/shadow >/dev/null'; }
