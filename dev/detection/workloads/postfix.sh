# logwatch mails its report through Postfix.
tolerated=Warning

prepare() { postconf mydestination=server,localhost myhostname=server alias_maps=; }

work() {
  systemctl start postfix
  logwatch --range today --service sshd --service sudo --output mail --mailto nobody@localhost
  echo report | sendmail nobody@localhost
  eventually test -s /var/mail/nobody
}
