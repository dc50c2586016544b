# Provisions a freshly booted lab host, then starts its agent.
#
#   provision.sh HOST
set -euo pipefail
readonly host=$1
cd "$(dirname "$0")"

add_user() { # add_user NAME PUBLIC_KEY...
  useradd --create-home --shell /bin/bash "$1"
  install -d -m 700 -o "$1" "/home/$1/.ssh"
  cat "${@:2}" | install -m 600 -o "$1" /dev/stdin "/home/$1/.ssh/authorized_keys"
  echo "$1 ALL=(ALL) NOPASSWD: ALL" >"/etc/sudoers.d/$1"
}

echo '127.0.0.1 localhost' | cat - hosts >/etc/hosts

# Stop background jobs so only scenarios cause activity, and lift cron's restart rate limit.
systemctl stop '*.timer' anacron.service
mkdir /etc/systemd/system/cron.service.d
printf '[Unit]\nStartLimitIntervalSec=0\n' >/etc/systemd/system/cron.service.d/lab.conf

install -d -m 700 /root/.ssh
add_user alice login.pub
add_user deploy login.pub web.pub
install backup-etc start-docker /usr/local/sbin
cp password-report.{service,timer} /etc/systemd/system

if [ "$host" = web-1 ]; then
  install lookup /usr/lib/cgi-bin
  install -d -m 700 -o www-data /var/www/.ssh
  install -m 600 -o www-data web /var/www/.ssh/id_ed25519
  echo "StrictHostKeyChecking no" >/etc/ssh/ssh_config.d/lab.conf
  a2enmod --quiet cgid
  systemctl restart apache2.service
else
  systemctl stop apache2.service
fi

if [ "$host" = db-1 ]; then
  sed -i '1i host all postgres 127.0.0.1/32 trust' /etc/postgresql/*/main/pg_hba.conf
  systemctl start "postgresql@$(ls /etc/postgresql)-main.service"
fi

if [ "$host" = app-1 ]; then
  useradd --create-home runner
  install -d -m 700 -o runner /home/runner/.{aws,ssh}
  install -m 600 -o runner web /home/runner/.ssh/id_ed25519
  echo not-a-key >/home/runner/.aws/credentials
fi

install -D -m 600 -t /etc/tiercel agent.yaml ca.pem agent.pem agent.key
cp tiercel-agent.service /etc/systemd/system
install -D -m 644 -t /etc/systemd/system/tiercel-agent.service.d response.conf
rm -r "$PWD"
systemctl daemon-reload
systemctl start tiercel-agent.service
