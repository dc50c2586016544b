# Runs the Rust tests of the agent and the attacks. This takes hours.

export TIERCEL_COMPAT_DIR=/compat TIERCEL_TEST_SLOWDOWN=10
mount -t tracefs tracefs /sys/kernel/tracing

# arm64 can attach LSM programs only since Linux 6.4.
if [ "$(uname -m)" = x86_64 ] || dpkg --compare-versions "$(uname -r)" ge 6.4; then
  if grep -qw bpf /sys/kernel/security/lsm; then export TIERCEL_TEST_BPF_LSM=1; fi
fi

# The agent locks its memory only on machines with swap space.
fallocate -l 16M /swap && chmod 600 /swap && mkswap -q /swap && swapon /swap

cd /tmp
for program in $(</guest/test-programs); do
  # The benign tests need many more programs, and do not depend on the kernel.
  check "${program##*/} passes" "$program" --test-threads=1 --color never --skip trigger_no_alerts \
    $(</guest/test-names) > >(tee -a "$results.tests") 2>&1
done
check "at least one test has run" wait_until 5 grep -q '^test result: .* [1-9][0-9]* passed' "$results.tests"
