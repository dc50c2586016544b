# ufw loads the firewall rules, and fail2ban bans an address.
tolerated=Warning

prepare() { ufw allow ssh >/dev/null; }

work() {
  ufw --force enable
  ufw allow 443/tcp
  ufw reload
  systemctl start fail2ban
  eventually fail2ban-client status sshd
  fail2ban-client set sshd banip 198.51.100.30
  eventually eval 'nft list ruleset | grep 198.51.100.30'
  systemctl restart fail2ban
}

expected_rules=('Firewall disabled' 'Logging or security service stopped')
attack() {
  ufw disable
  systemctl disable --now syslog.socket rsyslog
}
