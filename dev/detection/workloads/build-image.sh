# Uses Podman to build and run an image that adds config files and binaries. Its entrypoint writes
# another config file at startup.
repeatable=yes

prepare() { configure_podman; }

work() {
  options=(--ulimit nofile=1024:1024 --ulimit nproc=1000:1000 --network=none)
  write_image_sources
  podman build "${options[@]}" -t localhost/benign-shop:v1 .
  trap 'podman rmi -f localhost/benign-shop:v1 > /dev/null' EXIT
  for _ in 1 2; do podman run --rm "${options[@]}" localhost/benign-shop:v1; done
}
