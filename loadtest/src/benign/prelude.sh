# Functions for workloads. $T is a directory of the workload, $SHARED is kept between runs, $PORT is
# a free port.
set -euo pipefail

skip() {
  echo "$*" >"$T/skipped"
  exit 0
}

# need PROGRAM...: skips the workload if a program is missing.
need() {
  local program
  for program in "$@"; do command -v "$program" >/dev/null || skip "$program is not installed"; done
}

# until_true CONDITION [SECONDS]
until_true() {
  local deadline=$((SECONDS + ${2:-20}))
  until eval "$1" 2>/dev/null; do
    ((SECONDS < deadline)) || {
      echo "timeout waiting for: $1" >&2
      return 1
    }
    sleep 0.1
  done
}

# Writes a Dockerfile and its files to the working directory.
write_image_sources() {
  cp "$(command -v busybox)" busybox
  cat >entrypoint.sh <<'END'
#!/bin/sh -e
mkdir -p /etc/shop
echo "listen 80" > /etc/shop/default.conf
sed -i s/80/8080/ /etc/shop/default.conf
exec sleep 0.2
END
  chmod +x entrypoint.sh
  cat >Dockerfile <<'END'
FROM scratch
COPY busybox entrypoint.sh /bin/
RUN ["/bin/busybox", "--install", "-s", "/bin"]
RUN mkdir -p /usr/bin /etc && echo x=1 > /etc/shop.conf && cp /bin/busybox /usr/bin/true && /usr/bin/true
ENTRYPOINT ["/bin/entrypoint.sh"]
END
}

cd "$T"
