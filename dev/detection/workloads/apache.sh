# Apache serves a shell CGI script and a TLS site, then logrotate rotates its logs.
tolerated=Warning

prepare() {
  printf '#!/bin/bash\nread -r host\nprintf "Content-Type: text/plain\\n\\n"\neval "getent hosts $host"\n' |
    install /dev/stdin /usr/lib/cgi-bin/lookup
  a2enmod --quiet cgid ssl
  a2ensite --quiet default-ssl
  add_secrets
  sed -i 's/ssl-cert-snakeoil/site/' /etc/apache2/sites-available/default-ssl.conf
}

work() {
  systemctl start apache2
  curl --silent --fail --data localhost http://localhost/cgi-bin/lookup | grep localhost
  curl --silent --fail --insecure --output /dev/null https://localhost/
  logrotate --force /etc/logrotate.conf
}

expected_rules=('Suspicious command run by a network service')
attack() { curl --silent --data 'localhost; id' http://localhost/cgi-bin/lookup; }
