# Certbot obtains and renews a certificate from the Pebble test CA.
tolerated=Warning

export REQUESTS_CA_BUNDLE=/srv/pebble.pem

prepare() { start_pebble; }

work() {
  certbot certonly --non-interactive --agree-tos --register-unsafely-without-email --standalone \
    --server https://localhost:14000/dir --domain shop.example.org
  certbot renew --force-renewal --no-random-sleep-on-renew
  test -e /etc/letsencrypt/archive/shop.example.org/privkey2.pem
}

expected_rules=('Sensitive file read by unexpected program')
attack() { certbot renew --force-renewal --no-random-sleep-on-renew --pre-hook 'cat /etc/shadow >/dev/null'; }
