#!/usr/bin/env bash
# Regenerates the capture files in this repository. Run this after changing the file format or the
# demo's intrusion. Requires root, cgroup v2 and a debug build of the agent.
set -euo pipefail

# The agent reads account files through PID 1. Become PID 1 so that it sees the files mounted below.
[ $$ = 1 ] || exec unshare --pid --fork --mount-proc "$0"

source "$(dirname "$0")/demo/lib.sh"
source "$root/dev/demo/shop.sh"
cd /
# This also hides systemd, which would start the service outside this PID namespace.
mount -t tmpfs none /run

# Keep local accounts other than `root` and `nobody` out of the capture files.
grep -E '^(root|nobody):' /etc/passwd >/run/passwd
grep -E '^(root|nogroup):' /etc/group >/run/group
mount --bind /run/passwd /etc/passwd
mount --bind /run/group /etc/group

record() { # record FILE CGROUP COMMAND...
  "$bin/tiercel-agent" record --scope-cgroup "$2" /run/new.tcap &
  local recorder=$!
  # The file is created after the BPF programs are attached.
  until [ -e /run/new.tcap ]; do kill -0 $recorder && sleep 0.1; done
  "${@:3}"
  kill -INT $recorder
  wait $recorder
  install -m 644 /run/new.tcap "$1"
  rm /run/new.tcap
  "$bin/tiercel-agent" replay "$1"
}

read_shadow() {
  mkdir -p /tmp/scratch
  (
    cd /tmp/scratch
    echo $BASHPID >"$cgroup/cgroup.procs"
    exec env -i PATH=/usr/bin bash <<'END'
cat /etc/shadow
ln -s /etc/shadow innocent.txt
cat innocent.txt
rm innocent.txt
END
  ) >/dev/null 2>&1
  rmdir /tmp/scratch
}

cgroup=$(dirname "$(shop_cgroup)")/tiercel-rec
mkdir "$cgroup"
trap 'stop_shop; rmdir "$cgroup"' EXIT
record "$root/tests/support/shadow.tcap" "$cgroup" read_shadow
start_shop 8080
record "$root/dev/demo/intrusion.tcap" "$(shop_cgroup)" attack_shop 8080
