# A webhook listener deploys on every push: it pulls over SSH, builds, and posts to a chat service.

prepare() {
  useradd -rm deploy
  add_repository deploy
  install /dev/stdin /usr/local/bin/deploy-shop <<'END'
#!/bin/bash -e
cd
[ -d shop ] || git clone -q git@server:shop.git
cd shop
git pull -q
./build.sh
install -D shop ~/releases/shop
curl -fsS -d "$(whoami) deployed $(git rev-parse HEAD) on $(hostname)" http://chat.example.org/hook
echo deployed
END
  echo '[{"id": "push", "execute-command": "/usr/local/bin/deploy-shop",
    "include-command-output-in-response": true}]' >/etc/webhook.conf
  printf '[Service]\nUser=deploy\n' | systemctl edit --stdin webhook
}

work() {
  systemctl start webhook
  eventually nc -z server 9000
  for _ in 1 2; do curl -sS -X POST http://server:9000/hooks/push | grep deployed; done
}
