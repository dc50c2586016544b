#!/usr/bin/env bash
# Runs the tests of the agent and the attacks on other kernels (as root).
#
#   [ARCH=arm64] dev/kernels/test.sh [DEBIAN-PACKAGE...]
#       default: the dependency of linux-image-$ARCH
#
# TIERCEL_KERNEL_TESTS="files:: other_paths" runs only tests whose names contain one of these words.
# TIERCEL_BIN_DIR contains the agent; a release build saves time. Each kernel is downloaded with
# apt-get and booted in qemu without hardware virtualisation and without network, from a disk with
# Debian and our programs. All tests must pass, and the agent must report a test event and the
# signal that stops it. Files are written only to target/kernels.
set -euo pipefail

cd "$(dirname "$0")/../.."
readonly arch=${ARCH:-amd64}
readonly work=$PWD/target/kernels/$arch
readonly memory_mib=3072
# Programs that the tests execute.
readonly guest_packages=busybox-static,curl,python3,gcc,libc6-dev,runc,jq,iproute2,procps,netbase,netcat-openbsd,ncat,socat,libnss-extrausers
readonly tools=$PWD/.tools
PATH=$PATH:$tools/qemu
# Time limit of a virtual machine.
readonly timeout_seconds=$((3 * 3600 * ${TIERCEL_KERNEL_TIMEOUT_FACTOR:-1}))

say() { printf 'kernels: %s\n' "$*"; }
fail() {
  printf 'kernels: %s\n' "$*" >&2
  exit 1
}

case $arch in
  amd64) programs=target/debug console=ttyS0 qemu=(qemu-system-x86_64) strip=strip ;;
  arm64)
    # The processor of Graviton2 and Ampere Altra. It also runs 32-bit programs.
    programs=target/aarch64-unknown-linux-gnu/debug console=ttyAMA0 \
      qemu=(qemu-system-aarch64 -machine virt -cpu neoverse-n1)
    strip=aarch64-linux-gnu-strip
    ;;
  *) fail "unknown architecture '$arch': expected amd64 or arm64" ;;
esac

# Runs a command of apt with package lists that include the architecture of the guest.
with_lists() { if [ "$arch" = arm64 ]; then APT_CONFIG=$tools/apt/config "$@"; else "$@"; fi; }

# Builds the programs and the tests, and prints the paths of the tests.
test_programs() {
  dev/cross.sh "$arch" cargo build --locked -q --message-format=json-render-diagnostics \
    -p tiercel-agent -p tiercel-certs -p tiercel-tests --bins --test kernel --test daemon \
    --test attacks |
    jq -r 'select(.executable != null and .target.kind == ["test"]) | .executable'
}

# Downloads and unpacks a kernel package; prints the directory.
fetch() { # fetch PACKAGE
  local directory=$work/$1
  if [ ! -e "$directory/boot" ]; then
    mkdir -p "$directory"
    (cd "$directory" && with_lists apt-get download -qq -o APT::Sandbox::User=root "$1:$arch" &&
      dpkg-deb -x ./*.deb . && rm ./*.deb)
  fi
  echo "$directory"
}

# Copies programs and rules to the paths that they have on this machine, where the tests look for
# them.
install_tests() { # install_tests ROOT
  local file official
  test_programs >"$1/test-programs"
  echo "${TIERCEL_KERNEL_TESTS:-}" >"$1/tests"
  while read -r file; do
    install -Ds --strip-program="$strip" "$file" "$1$file"
  done <"$1/test-programs"
  install -Ds --strip-program="$strip" -t "$1$PWD/$programs" \
    "${TIERCEL_BIN_DIR:-$programs}"/tiercel-{agent,certs}
  ln -s "$PWD/$programs/tiercel-agent" "$1/usr/bin/"
  mkdir -p "$1$PWD/node-agent" "$1"/{compat,var/lib/tiercel,etc/tiercel}
  cp -r --parents detection/rules dev/demo/demo.tcap "$1$PWD"
  cp -r detection/rules "$1/etc/tiercel/rules.d"
  cp dev/kernels/agent.yaml "$1/etc/tiercel/"
  official=${TIERCEL_COMPAT_DIR:-../shared/data}/rules
  [ ! -d "$official" ] || cp -r "$official" "$1/compat/"
}

make_disk() {
  local base=$work/debian root=$work/root
  if [ ! -e "$base" ]; then
    rm -rf "$base.new"
    mmdebstrap --quiet --variant=minbase --architectures="$arch" --include="$guest_packages" \
      "$(. /etc/os-release && echo "$VERSION_CODENAME")" "$base.new"
    mv "$base.new" "$base"
  fi
  rm -rf "$root" "$work/disk"
  cp -a "$base" "$root"
  install_tests "$root"
  install -m 755 dev/kernels/guest-init "$root/init"
  mke2fs -q -t ext4 -d "$root" "$work/disk" 4G
  rm -r "$root"
}

# Creates an initial RAM disk that loads the modules for the disk and for the tests.
make_initrd() { # make_initrd KERNEL-DIRECTORY
  local root=$1/root release module
  release=$(ls "$1/lib/modules")
  rm -rf "$root"
  mkdir -p "$root"/{dev,disk}
  cp "$work/debian/bin/busybox" "$root/"
  [ -e "$1/lib/modules/$release/modules.dep" ] || depmod --basedir "$1" "$release"
  modprobe --dirname "$1" --set-version "$release" --show-depends --all virtio_pci virtio_blk \
    crc32c_generic ext4 overlay |
    awk '$1 == "insmod" && !seen[$2]++ {print $2}' |
    while read -r module; do cp "$module" "$root/" && echo "${module##*/}"; done >"$root/modules"
  install -m 755 /dev/stdin "$root/init" <<'END'
#!/busybox sh
while read -r module; do /busybox insmod "$module"; done </modules
/busybox mount -t devtmpfs devtmpfs /dev
/busybox mount -t ext4 /dev/vda /disk
exec /busybox switch_root /disk /init
END
  (cd "$root" && find . | cpio --quiet -o -H newc >"$1/initrd")
}

# With one thread, because qemu 7.2 can miss that another CPU has changed the code of a tracepoint.
# The guest then hangs.
boot() { # boot KERNEL-DIRECTORY INITRD LOG
  timeout "$timeout_seconds" "${qemu[@]}" -accel tcg,thread=single -smp 2 -m "$memory_mib" \
    -nographic -no-reboot -nic none \
    -drive "file=$work/disk,format=raw,if=virtio,snapshot=on" \
    -kernel "$(echo "$1"/boot/vmlinuz-*)" -initrd "$2" -append "console=$console panic=-1 quiet" \
    </dev/null >"$3" 2>&1 ||
    say "virtual machine did not power off within $timeout_seconds s"
}

# Prints the relevant lines of a console log, with details of failed tests.
show() { # show LOG
  tr -d '\r' <"$1" | grep -a -E '^(guest:|ok |missing |SKIPPED|alert:|log:|test .*FAILED)' |
    cut -c1-200 || true
  tr -d '\r' <"$1" | sed -n '/^failures:/,/^test result:/p' | cut -c1-400
}

# Prints one line of the summary; fails if a check failed.
summarize() { # summarize PACKAGE LOG
  local release tests agent=failed alert=missing signal=missing
  release=$(tr -d '\r' <"$2" | sed -n 's/^.*guest: kernel //p')
  tests=$(awk '/^test result:/ { passed += $4; failed += $6 }
    /^guest: tests exited/ { printf "%s: %d passed; %d failed", $5 + 0 || !passed ? "FAILED" : "ok", passed, failed }' "$2")
  grep -a -q 'guest: agent exited with 0' "$2" && agent=ok
  grep -a -q '^alert: .*/etc/shadow' "$2" && alert=seen
  # The agent is stopped with a signal, which it must report.
  grep -a -q '^alert: .*signal sent to agent' "$2" && signal=seen
  printf '%-34s %-28s %-8s %-8s %s\n' "${release:-$1 (did not boot)}" "${tests:-not finished}" \
    "$agent" "$alert" "$signal"
  [[ $tests == ok:* && $agent == ok && $alert == seen && $signal == seen ]]
}

run() { # run PACKAGE
  local directory
  say "$1: fetch"
  directory=$(fetch "$1")
  make_initrd "$directory"
  say "$1: boot"
  boot "$directory" "$directory/initrd" "$directory/console.log"
  show "$directory/console.log"
}

packages=("$@")
if [ ${#packages[@]} -eq 0 ]; then
  mapfile -t packages < <(with_lists apt-cache depends "linux-image-$arch:$arch" |
    awk -F '[: ]+' '/Depends: linux-image/ {print $3}')
fi
[ ${#packages[@]} -gt 0 ] ||
  fail "no kernel package found: pass package names, or run on Debian with linux-image-$arch"
mkdir -p "$work"
make_disk
for package in "${packages[@]}"; do run "$package"; done

failed=0
printf '\n%-34s %-28s %-8s %-8s %s\n' kernel tests agent alert signal
for package in "${packages[@]}"; do
  summarize "$package" "$work/$package/console.log" || failed=1
done
[ "$failed" -eq 0 ] || fail "checks failed; console logs: $work/*/console.log"
