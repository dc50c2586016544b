# Runs the Rust agent tests and attack tests. This takes hours.

export TIERCEL_COMPAT_DIR=/compat TIERCEL_TEST_SLOWDOWN=10
mount -t tracefs tracefs /sys/kernel/tracing

# Attaching LSM programs on arm64 requires Linux 6.4 or later.
if [ "$(uname -m)" = x86_64 ] || dpkg --compare-versions "$(uname -r)" ge 6.4; then
  if grep -qw bpf /sys/kernel/security/lsm; then export TIERCEL_TEST_BPF_LSM=1; fi
fi

# Enable swap, because the agent locks its memory only on machines that have swap space.
fallocate -l 16M /swap && chmod 600 /swap && mkswap -q /swap && swapon /swap

cd /tmp
for program in $(</guest/test-programs); do
  # Skip the benign activity tests, which need many more packages and don't depend on the kernel.
  check "${program##*/} passes" "$program" --test-threads=1 --color never --skip trigger_no_alerts \
    $(</guest/test-names) > >(tee -a "$results.tests") 2>&1
done
check "at least one test ran" wait_until 5 grep -q '^test result: .* [1-9][0-9]* passed' "$results.tests"
