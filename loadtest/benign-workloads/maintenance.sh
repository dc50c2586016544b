# Runs the daily maintenance jobs of the machine.
for job in /etc/cron.daily/*; do [ ! -x "$job" ] || timeout 100 "$job" || true; done
ldconfig
! command -v update-ca-certificates >/dev/null || update-ca-certificates >/dev/null
! command -v systemd-tmpfiles >/dev/null || systemd-tmpfiles --clean --prefix="$T" || true
