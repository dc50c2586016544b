# Imports an image with podman, runs containers, executes a command in one and removes them.
need podman runc busybox
engine() {
  podman --root "$SHARED/containers" --runroot "$SHARED/run" --storage-driver vfs \
    --cgroup-manager cgroupfs --runtime "$(command -v runc)" "$@"
}
limits=(--ulimit nofile=1024:1024 --ulimit nproc=1000:1000 --network=none)
mkdir -p image/bin && cp "$(command -v busybox)" image/bin/busybox
for name in sh ls cat httpd sleep wget hostname; do ln -s busybox "image/bin/$name"; done
tar -C image -cf image.tar .
engine import -q image.tar localhost/benign:v1 || skip "podman cannot import an image here"
engine run --rm "${limits[@]}" localhost/benign:v1 /bin/hostname ||
  skip "podman cannot run a container here"
trap 'engine rm -f benign-web > /dev/null 2>&1 || true; engine rmi -f localhost/benign:v1 > /dev/null' EXIT
engine run -d --name benign-web "${limits[@]}" localhost/benign:v1 /bin/httpd -f \
  -p 127.0.0.1:8080 -h /
engine exec benign-web /bin/ls /
engine ps
engine logs benign-web
engine inspect benign-web >/dev/null
engine stop -t 1 benign-web
