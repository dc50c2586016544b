# Runs the daily system maintenance jobs.
repeatable=yes

# Remove jobs that aren't part of stock Debian. Other workloads cover these tools.
prepare() { rm /etc/cron.daily/{00logwatch,debsums,etckeeper,rkhunter}; }

work() {
  for job in /etc/cron.daily/*; do [ ! -x "$job" ] || timeout 100 "$job" || true; done
  ldconfig
  ! command -v update-ca-certificates >/dev/null || update-ca-certificates >/dev/null
  ! command -v systemd-tmpfiles >/dev/null || systemd-tmpfiles --clean --prefix="$workdir" || true
}
