# An intrusion that raises nothing worse than warnings. Somebody logs in to web-1 from the client D
# with the key of the pipeline, collects secrets, adds a key and removes the shell history.

client=${intruder_client:-D} user=${intruder_user:-deploy}

login "$client" "$user@web-1" '
  sudo find /home /var/www -name id_ed25519
  sudo wc -c /etc/shadow
  sudo cat /var/www/.ssh/id_ed25519 >/dev/null
  echo ssh-ed25519 not-a-key >>.ssh/authorized_keys
  ln -sf /dev/null .bash_history'
