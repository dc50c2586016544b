#!/usr/bin/env bash
# Usage: as-root.sh COMMAND...
# Runs a command as root, using sudo if necessary. Afterward, chowns any files it wrote in the
# checkout to the calling user, so they don't break the next build or `git clean`.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd -P)
PATH=$PATH:/usr/sbin:/sbin

if [ "${1:-}" != --owner ]; then
  [ "$(id -u)" -ne 0 ] || exec "$@"

  # Hide the user's session, or tools such as Podman would write to it as root.
  unset "${!XDG_@}" DBUS_SESSION_BUS_ADDRESS
  exec sudo --preserve-env --set-home env "PATH=$PATH" "CARGO_HOME=${CARGO_HOME:-$HOME/.cargo}" \
    "RUSTUP_HOME=${RUSTUP_HOME:-$HOME/.rustup}" "$0" --owner "$(id -u):$(id -g)" "$@"
fi
owner=$2
shift 2

# Only files that changed after this marker was created are chowned. A killed run leaves the marker
# behind, so the next run also fixes the killed run's files.
marker=$root/target/.as-root
[ -d "$root/target" ] || install -d -o "${owner%:*}" -g "${owner#*:}" "$root/target"
[ -e "$marker" ] || touch -d '1 second ago' "$marker"
# Read the time now, because a concurrent run may remove the marker before this run exits.
since=$(stat -c %Y "$marker")

# The pruned directories hold root filesystems, whose ownership must be preserved.
restore_ownership() {
  local directories=("$root")
  [ ! -d "$CARGO_HOME" ] || [ -O "$CARGO_HOME" ] || directories+=("$CARGO_HOME")
  find "${directories[@]}" -xdev \
    \( -path "$root/.tools" -o -path "$root/.lab" -o -path "$root/target/kernels" \) -prune -o \
    -user root -newerct "@$since" -exec chown --no-dereference "$owner" {} +
  rm -f "$marker"
}
trap restore_ownership EXIT
# Trap these signals so that the shell waits for the command to exit before restoring ownership.
trap 'exit 130' INT TERM HUP

PYTHONDONTWRITEBYTECODE=1 "$@"
