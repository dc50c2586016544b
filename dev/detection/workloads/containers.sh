# Imports an image with Podman, runs containers, execs into one, and cleans up.
repeatable=yes

prepare() { configure_podman; }

work() {
  options=(--ulimit nofile=1024:1024 --ulimit nproc=1000:1000 --network=none)
  mkdir -p image/bin && cp "$(command -v busybox)" image/bin/busybox
  for name in sh ls cat httpd sleep wget hostname; do ln -s busybox "image/bin/$name"; done
  tar -C image -cf image.tar .
  podman import -q image.tar localhost/benign:v1
  podman run --rm "${options[@]}" localhost/benign:v1 /bin/hostname
  trap 'podman rm -f benign-web > /dev/null 2>&1 || true; podman rmi -f localhost/benign:v1 > /dev/null' EXIT
  podman run -d --name benign-web "${options[@]}" localhost/benign:v1 /bin/httpd -f \
    -p 127.0.0.1:8080 -h /
  podman exec benign-web /bin/ls /
  podman ps
  podman logs benign-web
  podman inspect benign-web >/dev/null
  podman stop -t 1 benign-web
}
