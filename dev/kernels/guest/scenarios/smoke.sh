# Starts the agent as the Helm chart would, and checks that it reports the simulated attacks and
# nothing else.

attack() { # attack RULE COMMAND...
  expect_alert "$1" host "${2##*/} ${*:3}"
  "${@:2}" >/dev/null || fail_check "the attack runs: ${*:2}"
}

reader=$(container_id a001)
linker=$(container_id a002)
create_container "$reader" "/system.slice/docker-$reader.scope" cat /etc/shadow
create_container "$linker" "/system.slice/docker-$linker.scope" ln -s /etc/shadow /link
# Like Docker's default profile, this seccomp filter rejects the attack. It must still be reported.
loader=$(container_id a003)
create_container "$loader" "/system.slice/docker-$loader.scope" insmod /etc/group
config=$(jq '.linux.seccomp = {defaultAction: "SCMP_ACT_ALLOW",
  syscalls: [{names: ["init_module", "finit_module"], action: "SCMP_ACT_ERRNO"}]}' "/containers/$loader/config.json")
echo "$config" >"/containers/$loader/config.json"
cp /usr/bin/true /dev/shm/dropped
cp /usr/bin/true /root/backdoor
touch /root/.bash_history /root/older
busybox rmmod overlay # One of the attacks reloads this module.
rm -f /etc/resolv.conf
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
resolver
mount_host_directories

check "doctor passes" doctor
start_agent
# Linux 7.2 and later need the lossless hook.
! grep -q -w trace_call_bpf_faultable /sys/kernel/btf/vmlinux || check_syscall_hook
! grep -q -w bpf_rdonly_cast /sys/kernel/btf/vmlinux ||
  check "the kernel accepts the faster programs" grep -q direct_reads=true "$results.log"

attack "$shadow_rule" cat /etc/shadow
attack 'Link to a sensitive file created' ln -s /etc/shadow /root/link
attack 'Program run from shared memory' /dev/shm/dropped argument
attack 'Setuid bit set on a file' chmod u+s /root/backdoor
attack 'Shell history cleared' rm /root/.bash_history
attack 'Kernel module loaded by unexpected program' busybox insmod /overlay.ko

# The connection fails because nothing is listening, but the attempt still triggers the rule.
expect_alert 'Named connection' host 'busybox nc named.test 80'
busybox nc named.test 80 2>/dev/null

# This process is stopped until the alert has arrived, so its connection stays open.
expect_alert 'Upload' host 'repeat tcp 2000'
repeat tcp 2000 >/dev/null &
sleep_1s
kill -STOP $!
wait_for_expected_alerts
check "an open connection is measured" grep -q '"rule":"Upload"' "$results.alerts"
kill -CONT $!

attack 'File renamed over an older one' busybox sed -i s/a/b/ /root/older

expect_alert "$shadow_rule" "${reader:0:12}" 'cat /etc/shadow'
run_container "$reader"
expect_alert 'Link to a sensitive file created' "${linker:0:12}" 'ln -s /etc/shadow /link'
run_container "$linker"
for _ in finit_module init_module; do
  expect_alert 'Kernel module loaded from a container' "${loader:0:12}" 'insmod /etc/group'
done
runc run --bundle "/containers/$loader" "$loader" </dev/null &>/dev/null

stop_and_check_alerts
read -r cat_hash _ < <(sha256sum /usr/bin/cat)
check "the agent hashes executables" grep -q -F "\"proc.exe.sha256\":\"$cat_hash" "$results.alerts"
