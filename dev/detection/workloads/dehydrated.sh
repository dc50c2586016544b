# A scheduled job renews a certificate with dehydrated, a shell script that signs its requests with
# openssl and sends them with curl.

prepare() {
  start_pebble
  printf '%s\n' CA=https://localhost:14000/dir 'CURL_OPTS="--cacert /srv/pebble.pem"' KEYSIZE=2048 \
    >/etc/dehydrated/conf.d/pebble.sh
  echo shop.example.org >/etc/dehydrated/domains.txt
  add_job renew-certificates 'dehydrated --cron'
}

work() {
  dehydrated --register --accept-terms
  run_job renew-certificates
  test -s /var/lib/dehydrated/certs/shop.example.org/fullchain.pem
}
