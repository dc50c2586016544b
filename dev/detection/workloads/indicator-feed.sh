# A timer updates a threat feed, as described in docs/tasks/indicators.md.

readonly lists=/etc/tiercel/indicators.d

prepare() {
  mkdir -p $lists /srv/feeds
  echo 203.0.113.9 >/srv/feeds/botnets.txt
  systemd-run busybox httpd -f -p 8000 -h /srv/feeds
  eventually nc -z localhost 8000
  add_job update-feed "curl -fsS -o $lists/.botnets http://localhost:8000/botnets.txt &&
    mv $lists/.botnets $lists/botnets.txt"
}

work() {
  run_job update-feed
  echo 203.0.113.10 >>/srv/feeds/botnets.txt
  run_job update-feed
  cmp /srv/feeds/botnets.txt $lists/botnets.txt
}

expected_rules=('Agent process or files tampered with')
attack() { /usr/local/sbin/update-feed; }
