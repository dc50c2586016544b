# The same build and entrypoint with both builders of Docker, in a daemon of its own.
need dockerd docker busybox unshare
# The client from the package of the daemon, which has what it needs for BuildKit.
client=$(dirname "$(command -v dockerd)")/../bin/docker
echo '{}' >daemon.json
unshare --net --mount dockerd --config-file daemon.json --data-root "$T/data" --exec-root "$T/run" \
  --pidfile "$T/pid" -H "unix://$SHARED/docker.sock" \
  --storage-driver vfs --iptables=false --bridge none 2>dockerd.log &
trap 'kill %1; wait' EXIT
export DOCKER_HOST=unix://$SHARED/docker.sock
until_true 'docker info > /dev/null' 40 || skip "dockerd does not start here"
mkdir context && cd context && write_image_sources
for buildkit in 0 1; do
  DOCKER_BUILDKIT=$buildkit "$client" build --no-cache --network none -t shop:v1 .
done
docker run --rm --network none shop:v1
