#!/usr/bin/env bash
# Checks that the images in target/packages deliver an alert under Docker Compose and are within
# their size limits. Runs in its own network namespace, with a private Docker daemon.
set -euo pipefail
[ "${1:-}" = isolated ] || exec unshare --net --mount "$0" isolated
root=$(realpath "$(dirname "$0")/../..")
source "$root/dev/shell.sh"

start_docker() {
  export DOCKER_HOST=unix:///run/docker.sock DOCKER_CONFIG=$tmp_dir COMPOSE_PROGRESS=quiet
  mount -t tmpfs tmpfs /run
  ip link set lo up
  echo "{\"cliPluginsExtraDirs\": [\"$root/.tools/compose/bin\"]}" >config.json
  dockerd --data-root "$tmp_dir/docker" >docker.log 2>&1 &
  daemon=$!
  trap 'compose down --timeout 20 || true; kill $daemon; wait; rm -rf "$tmp_dir"' EXIT
  wait_until 60 docker info || {
    tail docker.log
    exit 1
  }
}

compose() { docker compose --project-directory compose "$@"; }

is_detected() {
  docker run --rm --network none --entrypoint sh "$image" \
    -c 'echo >/etc/shadow; cat /etc/shadow; sleep 2'
  compose logs aggregator | grep 'Sensitive file read.*localhost/tiercel-agent'
}

check_size() { # check_size NAME MEGABYTES_MAX: the limit applies to the compressed size
  local file=("$1"-*-image.tar.gz) bytes
  bytes=$(wc -c <"${file[0]}")
  echo "$1: $(numfmt --to si "$bytes") (limit $2M); unpacked $(gunzip <"${file[0]}" | wc -c | numfmt --to si)"
  [ "$bytes" -le "${2}000000" ]
}

tmp_dir=$(mktemp -d)
cd "$tmp_dir"
cp -r "$root"/target/packages/{compose,*-image.tar.gz} .
start_docker
# Capture only this daemon's containers.
echo "services: {agent: {environment: {TIERCEL_AGENT__CAPTURE__SCOPE__PROCESS_TREE: $daemon}}}" \
  >compose/compose.override.yaml
can_grant_sys_resource || sed -i '/cap_add:/ s/, SYS_RESOURCE//' compose/compose.yaml
run_doc_blocks "$root/docs/tasks/install.md" test-images >/dev/null
image=$(docker images --format '{{.Repository}}:{{.Tag}}' localhost/tiercel-agent)
wait_until 120 is_detected || {
  compose logs --tail 20 | grep -v '#link='
  echo 'timed out waiting for the alert'
  exit 1
}
compose logs aggregator | grep -o 'https://localhost:2802/login#'
curl --fail --silent --show-error --insecure --output /dev/null https://localhost:2802/
check_size tiercel-agent 25
check_size tiercel-aggregator 40
echo 'images: passed'
