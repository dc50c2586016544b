# Helpers for the scripts in this directory, in addition to the workloads' helpers.
source /mnt/dev/detection/functions.sh

# add_image NAME [COMMAND]: builds an image whose entrypoint is the script on standard input.
# COMMAND can change the image's files.
add_image() {
  cp -a /srv/base "/srv/image-$1"
  install /dev/stdin "/srv/image-$1/docker-entrypoint.sh"
  (cd "/srv/image-$1" && eval "${2:-}")
  tar -C "/srv/image-$1" -c . |
    podman import --quiet --change 'ENTRYPOINT ["/docker-entrypoint.sh"]' - "registry.example.org/$1"
}

# add_service NAME USER COMMAND
add_service() {
  printf '[Service]\nUser=%s\nExecStart=%s\n' "$2" "$3" >"/etc/systemd/system/$1.service"
  systemctl daemon-reload
}

# responds URL TEXT: checks that a page contains TEXT.
responds() { [[ $(curl --silent --fail "$1") == *"$2"* ]]; }
