# An intrusion. Somebody logs in to app-1 from the client C with the key of Alice, and types what
# she typed when she added a colleague. Then the intruder prepares a rootkit, which is empty.

client=${intruder_client:-C} user=${intruder_user:-alice}

login "$client" "$user@app-1" "$(commands_to_add_administrator mallory)"
login "$client" "$user@app-1" 'sudo touch /etc/ld.so.preload'
login "$client" "$user@app-1" 'sudo tee /var/log/wtmp </dev/null'
