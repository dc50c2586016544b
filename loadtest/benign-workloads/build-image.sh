# Builds an image that adds configuration and programs. Its entrypoint writes more configuration at
# each start.
need podman runc busybox
engine() {
  podman --root "$SHARED/containers" --runroot "$SHARED/run" --storage-driver vfs \
    --cgroup-manager cgroupfs --runtime "$(command -v runc)" "$@"
}
limits=(--ulimit nofile=1024:1024 --ulimit nproc=1000:1000 --network=none)
write_image_sources
engine build "${limits[@]}" -t localhost/benign-shop:v1 . ||
  skip "podman cannot build an image here"
trap 'engine rmi -f localhost/benign-shop:v1 > /dev/null' EXIT
for _ in 1 2; do engine run --rm "${limits[@]}" localhost/benign-shop:v1; done
