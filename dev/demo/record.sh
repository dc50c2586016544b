#!/usr/bin/env bash
# Regenerates demo.tcap, the capture file that the demo replays on machines without BPF support. Run
# this after changing the file format. Requires root, cgroup v2 and a debug build of the agent.
set -euo pipefail
cd "$(dirname "$0")/../.."
agent=$PWD/target/debug/tiercel-agent recording=$PWD/dev/demo/demo.tcap
cd /

directory=$(mktemp -d)
cgroup=$(awk '$3 == "cgroup2" { print $2; exit }' /proc/mounts)/tiercel-rec
mkdir "$cgroup"
trap 'rm -r "$directory"; rmdir "$cgroup"' EXIT

# Keep local accounts other than `root` and `nobody` out of the capture file.
grep -E '^(root|nobody):' /etc/passwd >"$directory/passwd"
grep -E '^(root|nogroup):' /etc/group >"$directory/group"
unshare --mount bash -c '
  mount --bind "$0/passwd" /etc/passwd && mount --bind "$0/group" /etc/group
  exec "$1" record --scope-cgroup "$2" "$0/demo.tcap"' "$directory" "$agent" "$cgroup" &
recorder=$!
# The file is created after the BPF programs are attached.
until [ -e "$directory/demo.tcap" ]; do kill -0 $recorder && sleep 0.1; done

mkdir -p /tmp/scratch
(
  cd /tmp/scratch
  echo $BASHPID >"$cgroup/cgroup.procs"
  exec env -i PATH=/usr/bin bash -c '
    bash -c "bash -c \"cat /etc/shadow >/dev/null; true\"; true"
    ln -s /etc/shadow innocent.txt
    cat innocent.txt >/dev/null
    rm innocent.txt'
) >/dev/null 2>&1
rmdir /tmp/scratch
kill -INT $recorder
wait $recorder
mv "$directory/demo.tcap" "$recording"
"$agent" replay "$recording"
