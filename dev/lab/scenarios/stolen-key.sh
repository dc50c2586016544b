# An attacker logs in to app-1 from client C with Alice's key and runs the same commands she used to
# add a colleague. The attacker then simulates a rootkit by creating an empty preload file.

client=${attacker_client:-C} user=${attacker_user:-alice}

login "$client" "$user@app-1" "$(add_admin_commands mallory)"
login "$client" "$user@app-1" 'sudo touch /etc/ld.so.preload'
login "$client" "$user@app-1" 'sudo tee /var/log/wtmp </dev/null'
