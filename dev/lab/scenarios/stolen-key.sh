# An intrusion. Somebody logs in to app-1 from the client C with the key of Alice, and types what
# she typed when she added a colleague. Then the intruder prepares a rootkit, which is empty.

login C alice@app-1 "$(commands_to_add_administrator mallory)"
login C alice@app-1 'sudo touch /etc/ld.so.preload'
login C alice@app-1 'sudo tee /var/log/wtmp </dev/null'
