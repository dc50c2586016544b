#!/usr/bin/env bash
# Tests the agent on Debian kernels in QEMU, without hardware virtualization or networking. Requires
# root. Each scenario in guest/scenarios runs in a fresh VM. Environment variables:
#
#   SCENARIOS       smoke preemption hostile lossless lockdown memlock nested cgroups conflict
#                   response enforcement model cost rust-tests
#                   default: all but cost (see `make test-cost`) and rust-tests, which takes hours
#   KERNELS         series such as 6.12, newest, rt, arm64, or releases such as 6.1.0-59-amd64
#                   default: depends on the scenario; see default_kernels
#   CPUS            CPU counts; default: "1 2" for preemption, 2 for lossless, model and rust-tests,
#                   otherwise 1
#   PREEMPT         modes for preemption and hostile; default: "lazy full lazy-fallback full-fallback"
#                   With -fallback, the agent lacks SYS_ADMIN, so it can't use the lossless hook.
#   LAYOUTS         cgroup layouts; default: "v1 hybrid v2"
#   RUNS            iterations per boot for preemption and hostile; default: 1
#   QUIET_SECONDS   how long the nested nodes are idle; default: 20
#   JOBS            number of concurrent VMs; default: 2
#   PROFILE         Cargo profile for the agent; default: measure (debug builds are very slow)
#
#   TIERCEL_BIN_DIR, TIERCEL_ARM64_BIN_DIR   use a prebuilt agent from these directories
#   TIERCEL_KERNEL_TESTS="files:: paths"     test name filters for rust-tests
#   TIERCEL_KERNEL_TIMEOUT_FACTOR            multiplier for the per-VM timeout
#
# Run this on an idle machine. If QEMU is starved of CPU, Linux 7.0 and later can skip one run of
# every program on a hook, which fails the dropped-event checks.
#
# All output, including cached downloads and console logs, goes to target/kernels.
set -euo pipefail

cd "$(dirname "$0")/../.."
cache=$(realpath -m target/kernels)
readonly cache
readonly scenarios=${SCENARIOS:-smoke preemption hostile lossless lockdown memlock nested cgroups conflict response enforcement model}
readonly runs=${RUNS:-1}
readonly quiet_seconds=${QUIET_SECONDS:-20}
readonly chart_values=deploy/helm/tiercel/values.yaml
PATH=$PATH:$PWD/.tools/qemu

say() { printf 'kernels: %s\n' "$*"; }
fail() {
  printf 'kernels: %s\n' "$*" >&2
  exit 1
}

source dev/kernels/debian.sh
source dev/kernels/disk.sh

default_kernels() { # default_kernels SCENARIO
  case $1 in
    smoke) echo 5.10 6.1 6.12 6.18 newest rt arm64 ;;
    preemption | hostile) echo newest rt ;;
    lossless | lockdown) echo newest ;;
    memlock | cgroups) echo 5.10 ;;
    nested | conflict | response | model) echo 5.10 newest ;;
    enforcement) echo 6.12 ;;
    cost) echo 6.12 newest ;;
    rust-tests) echo 6.1 ;;
  esac
}

default_cpus() { # default_cpus SCENARIO
  case $1 in
    preemption) echo 1 2 ;;
    lossless | model | rust-tests) echo 2 ;;
    *) echo 1 ;;
  esac
}

variants() { # variants SCENARIO KERNEL
  case $1 in
    preemption | hostile) echo "${PREEMPT:-lazy full lazy-fallback full-fallback}" ;;
    cgroups) echo "${LAYOUTS:-v1 hybrid v2}" ;;
    cost) if [ "$2" = newest ]; then echo default fallback; else echo default; fi ;;
    *) echo default ;;
  esac
}

# Prints one line per boot: scenario, release, CPU count and variant.
plan_boots() {
  local scenario kernel release cpus variant
  for scenario in $scenarios; do
    [ -e "dev/kernels/guest/scenarios/$scenario.sh" ] || fail "unknown scenario '$scenario'"

    for kernel in ${KERNELS:-$(default_kernels "$scenario")}; do
      release=$(find_release "$kernel")
      for cpus in ${CPUS:-$(default_cpus "$scenario")}; do
        for variant in $(variants "$scenario" "$kernel"); do echo "$scenario $release $cpus $variant"; done
      done
    done
  done
}

root_size() { # root_size SCENARIO
  case $1 in
    rust-tests) echo full ;;
    cost) echo redis ;;
    *) echo small ;;
  esac
}

# Prints the path prefix for a boot's output files.
output_prefix() { echo "$work/$1-$2-$3cpu-$4"; }

prepare() { # prepare SCENARIO RELEASE
  local arch=${2##*-} size
  size=$(root_size "$1")

  fetch_root small "$arch"
  fetch_root "$size" "$arch"
  fetch_kernel "$2"
  [ -e "$work/$size-$arch.disk" ] || make_disk "$size" "$arch" "$work/$size-$arch.disk"
}

boot() { # boot SCENARIO RELEASE CPUS VARIANT
  local scenario=$1 release=$2 cpus=$3 variant=$4 arch=${2##*-} prefix
  prefix=$(output_prefix "$@")

  local qemu=(qemu-system-x86_64) console=ttyS0
  if [ "$arch" = arm64 ]; then
    # Emulate the core used in Graviton2 and Ampere Altra. It also runs 32-bit programs.
    qemu=(qemu-system-aarch64 -machine virt -cpu neoverse-n1)
    console=ttyAMA0
  fi
  [ "$scenario" != cost ] || qemu+=(-icount shift=0,sleep=off)

  # The kernel passes unrecognized parameters to init as environment variables.
  local parameters="console=$console panic=-1 quiet cryptomgr.notests"
  parameters+=" SCENARIO=$scenario VARIANT=$variant RUNS=$runs QUIET_SECONDS=$quiet_seconds"
  case $scenario in
    preemption | hostile) parameters+=" preempt=${variant%-fallback}" ;;
    lossless) parameters+=" preempt=none" ;;
  esac

  local seconds=$((1200 + 300 * runs + quiet_seconds))
  [ "$scenario" != rust-tests ] || seconds=$((3 * 3600))
  seconds=$((seconds * ${TIERCEL_KERNEL_TIMEOUT_FACTOR:-1}))

  # Use single-threaded TCG. Otherwise QEMU 7.2 can miss another CPU patching a tracepoint's code,
  # which hangs the guest.
  local TIMEFORMAT='%0R %0U %0S'
  {
    time TMPDIR=$work timeout --foreground "$seconds" "${qemu[@]}" -accel tcg,thread=single -smp "$cpus" -m 3072 \
      -display none -serial stdio -no-reboot -nic none \
      -drive "file=$work/$(root_size "$scenario")-$arch.disk,format=raw,if=virtio,snapshot=on" \
      -kernel "$cache/$release/vmlinuz" -initrd "$cache/$release/initrd" -append "$parameters" \
      </dev/null >"$prefix.log" 2>&1 || true
  } 2>"$prefix.time"

  printf '\nkernels: %s\n%s\n' "${prefix##*/}" \
    "$(tr -d '\r' <"$prefix.log" | grep -a -E '^(guest:|SKIPPED|test .*FAILED)' | cut -c 1-240)"
}

# Prints a boot's summary row. Returns nonzero unless the boot passed.
summarize() { # summarize SCENARIO RELEASE CPUS VARIANT
  local prefix result=passed elapsed user system
  prefix=$(output_prefix "$@")
  read -r elapsed user system <"$prefix.time"

  grep -a -q '^guest: finished' "$prefix.log" || result=UNFINISHED
  ! grep -a -q '^guest: FAILED' "$prefix.log" || result=FAILED
  print_row "$@" "$elapsed" $((user + system)) "$result"
  [ "$result" = passed ]
}

print_row() { printf '%-11s %-27s %4s  %-13s %7s %11s  %s\n' "$@"; }

mkdir -p "$cache/runs"
work=$(mktemp -d "$cache/runs/$(date +%Y%m%d-%H%M%S)-XXX")
readonly work
trap 'rm -rf "$work"/*.disk*' EXIT

# Lock the cache against concurrent runs of this script.
{
  flock 9
  update_lists
  plan_boots >"$work/plan"
  mapfile -t boots <"$work/plan"
  for line in "${boots[@]}"; do prepare $line; done
} 9>"$cache/lock"

say "VMs to boot: ${#boots[@]}; console logs: $work"
for line in "${boots[@]}"; do
  while [ "$(jobs -pr | wc -l)" -ge "${JOBS:-2}" ]; do wait -n || true; done
  boot $line &
done
wait

echo
print_row scenario kernel CPUs variant seconds 'CPU seconds' result
failed=0
for line in "${boots[@]}"; do summarize $line || failed=1; done
[ "$failed" -eq 0 ] || fail "checks failed; console logs: $work"
