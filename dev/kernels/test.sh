#!/usr/bin/env bash
# Runs the kernel tests and the agent on other kernels.
#
#   dev/kernels/test.sh [DEBIAN-PACKAGE...]      default: the dependency of linux-image-amd64
#
# TIERCEL_KERNEL_TESTS="files:: hooks::" runs only tests with these names. Each kernel is downloaded with apt-get and
# booted in qemu without hardware virtualisation, with an initial RAM disk that contains busybox and our programs. All
# tests of node-agent/tests/kernel must pass, and the agent must report a test event and the signal that stops it. The
# virtual machine has no disk and no network. Files are written only to target/kernels.
set -euo pipefail

cd "$(dirname "$0")/../.."
readonly work=$PWD/target/kernels
readonly memory_mib=1536
# Time limit of a virtual machine; the tests take a few minutes on an idle machine.
readonly timeout_seconds=$((3600 * ${TIERCEL_KERNEL_TIMEOUT_FACTOR:-1}))

say() { printf 'kernels: %s\n' "$*"; }
fail() { printf 'kernels: %s\n' "$*" >&2; exit 1; }

# Builds the kernel tests and prints the path of the executable.
kernel_tests() {
  cargo test --locked -q -p tiercel-agent --test kernel --no-run --message-format=json |
    jq -r 'select(.executable != null and .target.name == "kernel") | .executable'
}

# Downloads and unpacks a kernel package; prints the directory.
fetch() { # fetch PACKAGE
  local directory=$work/$1
  if [ ! -e "$directory/boot" ]; then
    mkdir -p "$directory"
    (cd "$directory" && apt-get download -qq -o APT::Sandbox::User=root "$1" && dpkg-deb -x ./*.deb . && rm ./*.deb)
  fi
  echo "$directory"
}

# Copies an executable with its libraries.
install_binary() { # install_binary ROOT FILE TARGET
  local library
  install -D "$2" "$1$3"
  strip "$1$3"
  { ldd "$2" 2>/dev/null || true; } | grep -o '/[^ ]*' | while read -r library; do install -D "$library" "$1$library"; done
}

# Copies kernel modules needed by the tests.
install_modules() { # install_modules ROOT KERNEL-DIRECTORY
  local name
  mkdir -p "$1/modules"
  for name in overlay; do find "$2/lib" -name "$name.ko*" -exec cp {} "$1/modules/" \;; done
}

make_root() { # make_root ROOT KERNEL-DIRECTORY KERNEL-TESTS
  rm -rf "$1"
  mkdir -p "$1"/{proc,sys,dev,tmp,run,root,var/lib/tiercel,etc/tiercel/rules.d}
  install -D "$(command -v busybox)" "$1/bin/busybox"
  # Programs executed by the tests.
  install_binary "$1" /usr/bin/true /usr/bin/true
  install_binary "$1" /bin/bash /bin/bash
  # Not the shell of busybox, which runs its tools with the process name `exe`.
  install_binary "$1" /bin/sh /bin/sh
  install_binary "$1" target/debug/tiercel-agent /bin/tiercel-agent
  install_binary "$1" "$3" /bin/kernel-tests
  install_modules "$1" "$2"
  install -m 755 dev/kernels/guest-init "$1/init"
  echo "${TIERCEL_KERNEL_TESTS:-}" >"$1/tests"
  cp dev/kernels/agent.yaml "$1/etc/tiercel/agent.yaml"
  cp detection/rules/*.yaml "$1/etc/tiercel/rules.d/"
  echo 'root:x:0:0:root:/root:/bin/sh' >"$1/etc/passwd"
  echo 'root:*:19000:0:99999:7:::' >"$1/etc/shadow"
  echo guest >"$1/etc/hostname"
  printf 'tcp 6 TCP\nudp 17 UDP\n' >"$1/etc/protocols"
}

boot() { # boot KERNEL-DIRECTORY INITRD LOG
  timeout "$timeout_seconds" qemu-system-x86_64 -accel tcg -smp 2 -m "$memory_mib" -nographic -no-reboot -nic none \
    -kernel "$(echo "$1"/boot/vmlinuz-*)" -initrd "$2" -append "console=ttyS0 panic=-1 quiet" </dev/null >"$3" 2>&1 ||
    say "virtual machine did not power off within $timeout_seconds s"
}

# Prints the relevant lines of a console log, with details of failed tests.
show() { # show LOG
  tr -d '\r' <"$1" | grep -a -E '^(guest:|ok |missing |SKIPPED|alert:|log:|test .*FAILED)' | cut -c1-200 || true
  tr -d '\r' <"$1" | sed -n '/^failures:/,/^test result:/p' | cut -c1-400
}

# Prints one line of the summary; fails if a check failed.
summarize() { # summarize PACKAGE LOG
  local release tests agent=failed alert=missing signal=missing
  release=$(tr -d '\r' <"$2" | sed -n 's/^.*guest: kernel //p')
  tests=$(tr -d '\r' <"$2" | sed -n 's/^test result: \([a-zA-Z]*\)\. \([0-9]* passed; [0-9]* failed\).*/\1: \2/p')
  grep -a -q 'guest: agent exited with 0' "$2" && agent=ok
  grep -a -q '^alert: .*/etc/shadow' "$2" && alert=seen
  # The agent is stopped with a signal, which it must report.
  grep -a -q '^alert: .*signal sent to agent' "$2" && signal=seen
  printf '%-34s %-28s %-8s %-8s %s\n' "${release:-$1 (did not boot)}" "${tests:-not finished}" "$agent" "$alert" "$signal"
  [[ $tests == ok:* && $agent == ok && $alert == seen && $signal == seen ]]
}

run() { # run PACKAGE KERNEL-TESTS
  local directory
  say "$1: fetch"
  directory=$(fetch "$1")
  make_root "$directory/root" "$directory" "$2"
  (cd "$directory/root" && find . | cpio -o -H newc --quiet | gzip -1 >"$directory/initrd.gz")
  say "$1: boot"
  boot "$directory" "$directory/initrd.gz" "$directory/console.log"
  show "$directory/console.log"
}

packages=("$@")
if [ ${#packages[@]} -eq 0 ]; then
  mapfile -t packages < <(apt-cache depends linux-image-amd64 | awk '/Depends: linux-image/ {print $2}')
fi
[ ${#packages[@]} -gt 0 ] || fail "no kernel package found: pass package names, or run on Debian with linux-image-amd64"
cargo build --locked -q -p tiercel-agent
tests=$(kernel_tests)
for package in "${packages[@]}"; do run "$package" "$tests"; done

failed=0
printf '\n%-34s %-28s %-8s %-8s %s\n' kernel tests agent alert signal
for package in "${packages[@]}"; do summarize "$package" "$work/$package/console.log" || failed=1; done
[ "$failed" -eq 0 ] || fail "checks failed; console logs: $work/*/console.log"
