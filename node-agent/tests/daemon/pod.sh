# Mimics the environment of Falco's DaemonSet for the agent: a separate root directory, user
# database and PID namespace, with parts of the host mounted under HOST_ROOT. Must run from the test
# directory, in new mount and PID namespaces.
mkdir -p pod
mount -t tmpfs tmpfs pod
bind_into_pod() {
  # arm64 has no /lib64.
  [ "$1" != /lib64 ] || [ -e /lib64 ] || return 0
  mkdir -p "pod$2"
  mount --rbind "$1" "pod$2"
}
for directory in /usr /bin /lib /lib64 /sys /dev "$(dirname "$1")" ${TEST_FILES:-}; do
  bind_into_pod "$directory" "$directory"
done
for directory in /proc /etc ${MORE_MOUNTS:-}; do
  bind_into_pod "$directory" "/host$directory"
done
mkdir -p "pod$PWD" pod/etc pod/proc pod/old
mount --bind . "pod$PWD"
mount -t proc proc pod/proc
printf 'imageroot:x:0:0::/:\nimageuser:x:1:1::/:\n' |
  tee pod/etc/passwd pod/etc/group >pod/etc/shadow
pivot_root pod pod/old
cd "$PWD"
umount --lazy /old
export HOST_ROOT=/host
