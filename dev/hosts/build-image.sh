#!/usr/bin/env bash
# Builds a test-host image in .tools/images/NAME, unless it is up to date. Building requires root.
#
#   build-image.sh [--check] NAME
#
# With --check, fails if the image is missing or outdated instead of building it.
set -euo pipefail
umask 022
cd "$(dirname "$0")/images"

readonly name=${*: -1}
[ -e "./$name.sh" ] || {
  echo "unknown image '$name': expected one of $(basename -a -s .sh ./*.sh | xargs)" >&2
  exit 2
}
image=$(realpath -m "../../../.tools/images/$name")

# images/NAME.sh overrides these defaults. `customize` runs in the new image, with network access.
release=trixie
variant=minbase
packages=(systemd-sysv dbus)
customize() { :; }
# shellcheck disable=SC1090 # the path is chosen at run time
source "./$name.sh"

recipe=$(declare -p release variant packages && declare -f)
[ "$(cat "$image.recipe" 2>/dev/null)" != "$recipe" ] || exit 0
[ "$1" != --check ] || exit 1

echo "building the test-host image $image"
rm -rf --one-file-system "$image.recipe" "$image"
mkdir -p "$image"
# A private mount namespace keeps an interrupted build from leaving /dev mounted in the image.
RECIPE=$recipe unshare --mount mmdebstrap --quiet --variant="$variant" --include="${packages[*]}" \
  --customize-hook='chroot "$1" bash -ec "$RECIPE; customize"' "$release" "$image"
echo "$recipe" >"$image.recipe"
