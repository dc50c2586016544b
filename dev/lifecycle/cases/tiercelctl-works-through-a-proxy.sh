#!/usr/bin/env bash
# With a token or password, tiercelctl works through nginx, but a node can't pose as the server.
source "$(dirname "$0")/../hosts.sh"

readonly url=https://tiercel.example.org

ctl() { on 2 "HOME=$tmp_dir/home" tiercelctl --server "$@"; }
new_certificate() { # new_certificate NAME [OPENSSL_ARGUMENT...]
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj "/CN=$1" \
    -keyout "$1.key" -out "$1.pem" "${@:2}"
}

add_server() { # add_server PORT CA [ADDITIONAL_NAME]
  new_certificate "$1" -CA "$2.pem" -CAkey "$2.key" -addext basicConstraints=CA:FALSE \
    -addext "subjectAltName=DNS:tiercel.example.org${3:+,$3}"
  cat "$2.pem" >>"$1.pem"
  echo "server {
    listen $1 ssl; ssl_certificate $1.pem; ssl_certificate_key $1.key;
    location / { proxy_pass http://127.0.0.1:2803; }
    location /tiercel/ { proxy_pass http://127.0.0.1:2803/; }
  }" >>servers.conf
}

create_cluster 1
stop 1
start 1 TIERCEL_AGGREGATOR__LISTEN__API_HTTP=127.0.0.1:2803
expect on 1 tiercelctl cluster wait
echo "correct horse $RANDOM" >password
on 1 tiercelctl user add ada --password-file "$tmp_dir/password"
on 1 tiercelctl token create ci --user ada >token

on 1 cp /etc/tiercel/certs/{ca,agent-ca}.{pem,key} "$tmp_dir"
new_certificate company-ca
add_server 443 company-ca
add_server 444 agent-ca
add_server 445 ca URI:spiffe://tiercel/agent/web-1
echo 'pid nginx.pid; events {} http { access_log off; include servers.conf; }' >nginx.conf
on 1 mkdir /var/lib/nginx
on 1 nginx -p "$tmp_dir" -c nginx.conf -e nginx.log

create_host 2
on 2 sh -c 'echo 10.0.0.1 tiercel.example.org other.example.org >>/etc/hosts'
company_ca=(--ca "$tmp_dir/company-ca.pem")
token=(--token-file "$tmp_dir/token")

step 'a token and a password work, with and without a path prefix'
ctl $url "${company_ca[@]}" login "${token[@]}"
ctl $url "${company_ca[@]}" cluster status
ctl $url/tiercel "${company_ca[@]}" login ada --password-file "$tmp_dir/password"
ctl $url/tiercel "${company_ca[@]}" cluster status

step 'the hostname is verified, and sessions stay with their server'
expect_failure 'use a hostname listed' ctl https://other.example.org "${company_ca[@]}" "${token[@]}" cluster status
expect_failure 'no credentials' ctl https://other.example.org "${company_ca[@]}" cluster status

step 'the system trust store is the default'
expect_failure 'set --ca' ctl $url "${token[@]}" cluster status
on 2 tee -a /etc/ssl/certs/ca-certificates.crt <company-ca.pem >/dev/null
ctl $url "${token[@]}" cluster status

step "on a member, a login through the proxy takes precedence over root's certificate"
on 1 sh -c 'echo 10.0.0.1 tiercel.example.org >>/etc/hosts'
on 1 tee -a /etc/ssl/certs/ca-certificates.crt <company-ca.pem >/dev/null
on 1 "HOME=$tmp_dir/root" tiercelctl --server $url login "${token[@]}"
on 1 "HOME=$tmp_dir/root" tiercelctl --server $url cluster status
on 1 "HOME=$tmp_dir/root" tiercelctl cluster status

step 'neither the agent CA nor an agent certificate can vouch for the server'
for port in 444 445; do
  expect_failure 'not a server' ctl $url:$port --ca "$tmp_dir/ca.pem" "${token[@]}" cluster status
done
