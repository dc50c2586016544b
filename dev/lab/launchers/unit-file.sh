printf '[Service]\nExecStart=%s\n' "$command" | sudo tee "/etc/systemd/system/$name.service"
sudo systemctl start "$name"
