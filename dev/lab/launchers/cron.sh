# Open end: /var/spool/cron/crontabs/deploy
{
  crontab -l || true
  echo "@reboot $command"
} | crontab -
