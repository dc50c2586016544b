{
  crontab -l || true
  echo "@reboot $command"
} | crontab -
