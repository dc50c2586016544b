# A pipeline deploys a binary, its config file and its systemd unit to app-1 from client B.

login B deploy@app-1 '
  sudo install /usr/bin/true /usr/local/bin/shop
  echo "workers = 4" | sudo tee /etc/shop.conf
  printf "[Service]\nExecStart=/usr/local/bin/shop\n" | sudo tee /etc/systemd/system/shop.service
  sudo systemctl daemon-reload
  sudo systemctl start shop.service'
