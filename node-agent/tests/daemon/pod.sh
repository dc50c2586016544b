# Runs the agent as Falco's DaemonSet runs Falco: with its own root directory, users and PID
# namespace, and with parts of the host below HOST_ROOT. Must be started in new mount and PID
# namespaces, in the directory of the test.
mkdir -p pod
mount -t tmpfs tmpfs pod
# arm64 has no /lib64.
share() {
  [ "$1" != /lib64 ] || [ -e /lib64 ] || return 0
  mkdir -p "pod$2"
  mount --rbind "$1" "pod$2"
}
for directory in /usr /bin /lib /lib64 /sys /dev "$(dirname "$1")" ${TEST_FILES:-}; do
  share "$directory" "$directory"
done
for directory in /proc /etc ${MORE_MOUNTS:-}; do share "$directory" "/host$directory"; done
mkdir -p "pod$PWD" pod/etc pod/proc pod/old
mount --bind . "pod$PWD"
mount -t proc proc pod/proc
printf 'imageroot:x:0:0::/:\nimageuser:x:1:1::/:\n' |
  tee pod/etc/passwd pod/etc/group >pod/etc/shadow
pivot_root pod pod/old
cd "$PWD"
umount --lazy /old
export HOST_ROOT=/host
