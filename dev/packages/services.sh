# Sets up the `services` host, which provides what the task pages assume that the reader has: nginx,
# LemonLDAP::NG, Prometheus and a threat intelligence feed. It is also the operator's workstation.

readonly services_address=10.77.0.20 client_secret=not-a-real-secret

# Creates a machine that the others can resolve, and that trusts the company's CA as they do.
add_machine() { # add_machine MACHINE IMAGE ADDRESS [ALIAS...]
  local root
  echo "$3 $1.example.org ${*:4}" >>"$lab/etc-hosts"
  create_machine "$1" "$2"
  for root in "$lab"/hosts/*/root; do
    cp "$lab/etc-hosts" "$root/etc/hosts"
    cat "$lab/keys/company-ca.pem" >>"$root/etc/ssl/certs/ca-certificates.crt"
  done
}

create_services() {
  local root=$lab/hosts/services/root
  create_company_certificates
  add_machine services services $services_address {,sso.,feeds.}example.org
  cp "$lab"/keys/server.{pem,key} "$root/etc/nginx/"
  cp dev/packages/services/nginx.conf "$root/etc/nginx/conf.d/services.conf"
  configure_lemonldap "$root/var/lib/lemonldap-ng/conf/lmConf-1.json"
  test_hosts boot services
  as_root services 'apt install ./tiercelctl_*.deb' >/dev/null
}

create_company_certificates() {
  local request=(openssl req -x509 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256)
  "${request[@]}" -subj /CN=Example -keyout "$lab/keys/company-ca.key" -out "$lab/keys/company-ca.pem"
  "${request[@]}" -subj /CN=example.org -keyout "$lab/keys/server.key" -out "$lab/keys/server.pem" \
    -CA "$lab/keys/company-ca.pem" -CAkey "$lab/keys/company-ca.key" \
    -addext basicConstraints=CA:false -addext 'subjectAltName=DNS:example.org,DNS:*.example.org'
} 2>/dev/null

configure_lemonldap() { # configure_lemonldap CONFIG_FILE
  local key config
  key=$(openssl genrsa 2048)
  config=$(jq --from-file dev/packages/services/lemonldap.jq --arg client_secret $client_secret \
    --arg private_key "$key" --arg public_key "$(openssl pkey -pubout <<<"$key")" "$1")
  echo "$config" >"$1"
}

browse() { # browse CURL_ARGUMENT...
  on services curl --silent --show-error --fail-with-body --location \
    --cookie /root/cookies --cookie-jar /root/cookies "$@"
}

# Submits the provider's login form, which URL redirects to, and prints the URL where the browser
# ends up. A demo account's password is its name.
log_in_with_provider() { # log_in_with_provider URL USER
  local form token
  on services rm -f /root/cookies
  form=$(browse --output /root/form.html --write-out '%{url_effective}' "$1")
  token=$(on services grep -oP 'name="token" value="\K[^"]+' /root/form.html)
  browse --output /dev/null --write-out '%{url_effective}\n' --data "user=$2&password=$2&token=$token" "$form"
}

# Prints a Prometheus API response, and fails unless it satisfies a jq condition.
prometheus_reports() { # prometheus_reports PATH CONDITION
  browse "http://localhost:9090/api/v1/$1" | jq --compact-output --exit-status ".data | ., ($2)"
}
