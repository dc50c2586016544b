# Helpers for the scripts in `workloads`.

# Default workload settings. See README.md.
repeatable=no
expected_rules=()
prepare() { :; }

# The fake internet (internet.py) serves the image's /var/cache/mirror at this URL.
readonly mirror=http://packages.example.org/mirror

# Runs `work`. A repeatable workload starts in `workdir`, a new temporary directory.
run_work() {
  if [ $repeatable = yes ]; then
    set -uo pipefail
    workdir=$(mktemp -d)
    trap 'rm -rf "$workdir"' EXIT
    chmod 755 "$workdir"
    cd "$workdir"
  fi
  (work)
}

# add_job NAME COMMAND: installs COMMAND as a systemd job triggered by NAME.timer.
add_job() {
  printf '#!/bin/sh -e\n%s\n' "$2" | install /dev/stdin "/usr/local/sbin/$1"
  printf '[Service]\nType=oneshot\nEnvironment=HOME=/root\nExecStart=/usr/local/sbin/%s\n' "$1" \
    >"/etc/systemd/system/$1.service"
  printf '[Timer]\nOnCalendar=yearly\n' >"/etc/systemd/system/$1.timer"
  systemctl daemon-reload
}

# run_job NAME: runs a timer's job immediately and waits for it to finish.
run_job() {
  systemctl start "$1.service" || {
    journalctl --unit="$1.service" --lines=15 --output=cat
    return 1
  }
}

# Creates the private keys and credentials found on a typical server.
add_secrets() {
  mkdir -p /etc/ssl/private /root/.aws
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=server \
    -keyout /etc/ssl/private/site.key -out /etc/ssl/certs/site.pem 2>/dev/null
  ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
  echo '[default]' >/root/.aws/credentials
}

# Starts a test ACME CA at https://localhost:14000/dir, with the certificate /srv/pebble.pem.
start_pebble() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost \
    -addext subjectAltName=DNS:localhost -keyout /srv/pebble.key -out /srv/pebble.pem 2>/dev/null
  echo '{"pebble": {"listenAddress": "127.0.0.1:14000", "httpPort": 80, "tlsPort": 443,
    "certificate": "/srv/pebble.pem", "privateKey": "/srv/pebble.key"}}' >/srv/pebble.json
  systemd-run --setenv=PEBBLE_VA_{ALWAYS_VALID,NOSLEEP}=1 --setenv=PEBBLE_WFE_NONCEREJECT=0 \
    pebble -config /srv/pebble.json
  eventually nc -z localhost 14000
}

# publish DIRECTORY: uploads a source package to $mirror/DIRECTORY.tar.gz.
publish() { tar -cz "$1" | curl -fsS -X PUT --data-binary @- "$mirror/$1.tar.gz"; }

# add_repository USER: creates git@server:shop.git with a small C project, and gives USER an SSH key
# for it.
add_repository() {
  git config --system user.name Developer
  git config --system user.email developer@example.org
  git init -q -b main shop
  echo 'int main(void) { return 0; }' >shop/shop.c
  printf 'check: shop\n\t./shop\n' >shop/Makefile
  printf '#!/bin/sh -e\necho "building on $(uname -m)"\nmake check\n' |
    install /dev/stdin shop/build.sh
  git -C shop add .
  git -C shop commit -qm 'Initial commit'

  useradd -m -s /usr/bin/git-shell git
  git clone -q --bare shop /home/git/shop.git
  runuser -u "$1" -- sh -ec 'cd; mkdir .ssh; ssh-keygen -q -t ed25519 -N "" -f .ssh/id_ed25519
    ssh-keyscan server >.ssh/known_hosts; cat .ssh/id_ed25519.pub' |
    install -D /dev/stdin /home/git/.ssh/authorized_keys
  chown -R git: /home/git
}

# Retries a command until it succeeds. The timeout is long enough for a cron job to fire.
eventually() { # eventually COMMAND...
  local deadline=$((SECONDS + 80))
  while ((SECONDS < deadline)); do
    if "$@" >/dev/null 2>&1; then return; fi
    sleep 0.2
  done
  "$@"
}

# Keeps container images off the test host's root filesystem, which is an overlay. Otherwise the
# agent would find an image's programs in an upper layer and report them as added to the container.
mount_image_storage() { mount --mkdir -t tmpfs tmpfs "$1"; } # mount_image_storage DIRECTORY

configure_podman() {
  mount_image_storage /var/lib/containers
  # A test host may have no cgroup controllers, so disable the default PID limit.
  printf '%s\n' '[containers]' 'pids_limit = 0' '[engine]' 'cgroup_manager = "cgroupfs"' \
    'runtime = "runc"' >/etc/containers/containers.conf
  printf '%s\n' '[storage]' 'driver = "vfs"' 'graphroot = "/var/lib/containers/storage"' \
    'runroot = "/run/containers/storage"' >/etc/containers/storage.conf
}

# Writes a Dockerfile and its build context to the working directory.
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
