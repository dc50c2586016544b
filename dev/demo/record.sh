#!/usr/bin/env bash
# Regenerates demo.tcap, the capture file that the demo replays on machines without BPF support. Run
# this after changing the file format. Requires root, cgroup v2 and a debug build of the agent.
set -euo pipefail

# The agent reads account files through PID 1. Become PID 1 so that it sees the files mounted below.
[ $$ = 1 ] || exec unshare --pid --fork --mount-proc "$0"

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
mount --bind "$directory/passwd" /etc/passwd
mount --bind "$directory/group" /etc/group
"$agent" record --scope-cgroup "$cgroup" "$directory/demo.tcap" &
recorder=$!
# The file is created after the BPF programs are attached.
until [ -e "$directory/demo.tcap" ]; do kill -0 $recorder && sleep 0.1; done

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
kill -INT $recorder
wait $recorder
install -m 644 "$directory/demo.tcap" "$recording"
"$agent" replay "$recording"
