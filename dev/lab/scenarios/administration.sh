# Alice does maintenance on all hosts from client A, using one connection per command.

for host in "${hosts[@]}"; do
  login A "alice@$host" 'uptime; df -h /'
  login A "alice@$host" 'sudo sed -i "\$a 10.77.0.20 mail" /etc/hosts'
  login A "alice@$host" 'sudo grep -c deploy /etc/shadow'
done

login A alice@web-1 'echo "ServerTokens Prod" | sudo tee /etc/apache2/conf-enabled/tokens.conf'
login A alice@web-1 'sudo systemctl reload apache2'
login A alice@db-1 'echo "@yearly df -h" | sudo crontab -'
login A alice@app-1 "$(add_admin_commands bob)"
