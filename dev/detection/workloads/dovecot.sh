# Dovecot authenticates a system account with PAM, and serves its mail over TLS.

prepare() {
  useradd -m ann
  chpasswd <<<ann:example-only
  printf 'From shop Thu Jan  1 00:00:00 2026\nSubject: invoice\n\nPaid.\n' |
    install -m 660 -o ann -g mail /dev/stdin /var/mail/ann
}

read_mail() { curl -sS --insecure --user ann:example-only 'imaps://server/INBOX;UID=1' | grep invoice; }

work() {
  systemctl start dovecot
  eventually read_mail
  systemctl reload dovecot
  eventually read_mail
}
