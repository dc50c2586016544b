# An intrusion that triggers nothing above warning priority. An attacker logs in to web-1 from
# client D as the `deploy` user, collects secrets, adds an SSH key and clears the shell history.

client=${attacker_client:-D} user=${attacker_user:-deploy}

login "$client" "$user@web-1" '
  sudo find /home /var/www -name id_ed25519
  sudo wc -c /etc/shadow
  sudo cat /var/www/.ssh/id_ed25519 >/dev/null
  echo ssh-ed25519 not-a-key >>.ssh/authorized_keys
  ln -sf /dev/null .bash_history'
