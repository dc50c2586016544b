# Builds and runs the same image as `build-image`, with both of Docker's builders.
repeatable=yes

prepare() {
  mount_image_storage /var/lib/docker
  mkdir -p /etc/docker
  echo '{"storage-driver": "vfs", "iptables": false, "ip-forward": false, "bridge": "none"}' \
    >/etc/docker/daemon.json
}

work() {
  systemctl start docker
  write_image_sources
  for buildkit in 0 1; do
    DOCKER_BUILDKIT=$buildkit docker build --no-cache --network none -t shop:v1 .
  done
  docker run --rm --network none shop:v1
  docker system prune --all --force
  systemctl stop docker.socket docker containerd
}
