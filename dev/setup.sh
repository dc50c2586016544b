#!/usr/bin/env bash
# Installs the missing dependencies for a purpose. It prints what it installs and never prompts.
#
#   setup.sh build|cross|test|test-all|lab|detection|docs|packages|release|test-packages|cluster|kernels|fuzz|check|bench
set -euo pipefail

readonly purpose=${1:-build}
readonly rust_minimum=1.95
tools=$(cd "$(dirname "$0")/.." && pwd -P)/.tools
readonly tools

say() { printf 'setup: %s\n' "$*"; }
fail() {
  printf 'setup: %s\n' "$*" >&2
  exit 1
}

[ "$(uname)" = Linux ] || fail "Tiercel is built on Linux, and runs there. Start a virtual machine with Debian or Ubuntu, \
such as with Lima (\`brew install lima; limactl start; lima\`), and repeat the command in a clone inside it."

as_root() {
  if [ "$(id -u)" -eq 0 ]; then "$@"; elif command -v sudo >/dev/null; then sudo "$@"; else
    fail "root or sudo is required to run: $*"
  fi
}

# Prints the first existing command.
first_command() {
  local name
  for name in "$@"; do command -v "$name" >/dev/null && {
    echo "$name"
    return 0
  }; done
  return 1
}

missing=()
need() { # need COMMAND PACKAGE
  command -v "$1" >/dev/null || missing+=("$2")
}

need_postgresql() {
  [ -n "$(find /usr/lib/postgresql -name initdb -print -quit 2>/dev/null)" ] || missing+=(postgresql)
}

# KERNELS and SCENARIOS are the variables of dev/kernels/test.sh.
boots_arm64() { [[ ${KERNELS:-arm64} == *arm64* ]]; }
runs_rust_tests_on_arm64() { [[ ${KERNELS:-} == *arm64* && ${SCENARIOS:-} == *rust-tests* ]]; }

need_packages() {
  [ -e /etc/ssl/certs/ca-certificates.crt ] || missing+=(ca-certificates)
  need cc build-essential
  need make make
  need curl curl
  need jq jq
  if ! first_command clang-{20,19,18,17,16,15,14} clang >/dev/null; then missing+=(CLANG); fi
  [ -e /usr/include/bpf/bpf_helpers.h ] || missing+=(libbpf-dev)
  if [ "$purpose" = cross ]; then
    need aarch64-linux-gnu-gcc gcc-aarch64-linux-gnu
    [ -e /usr/aarch64-linux-gnu/include/stdio.h ] || missing+=(libc6-dev-arm64-cross)
  fi
  if [ "$purpose" = packages ] || [ "$purpose" = release ]; then
    need strip binutils
    need buildah buildah
    need git git
    need npm npm
    need patchelf patchelf
    need rpmbuild rpm
  fi
  if [ "$purpose" = release ]; then
    need aarch64-linux-gnu-strip binutils-aarch64-linux-gnu
    need qemu-aarch64-static qemu-user-static
    need skopeo skopeo
    need docker-registry docker-registry
    need ip iproute2
  fi
  if [ "$purpose" = cluster ]; then
    need containerd containerd
    need podman podman
    need ip iproute2
    need iptables iptables
    need docker-registry docker-registry
    need chromium chromium
    need npm npm
    need openssl openssl
    [ -e /usr/lib/cni/bridge ] || missing+=(containernetworking-plugins)
  fi
  if [ "$purpose" = test-packages ]; then
    need dockerd docker.io
    need ip iproute2
    need mmdebstrap mmdebstrap
    need systemd-nspawn systemd-container
  fi
  if [[ $purpose =~ ^(lab|detection|test|test-all)$ ]]; then
    need mmdebstrap mmdebstrap
    need ssh openssh-client
  fi
  if [ "$purpose" = lab ]; then
    need systemd-nspawn systemd-container
    need ip iproute2
    need pgrep procps
    need python3 python3
    need socat socat
  fi
  if [ "$purpose" = detection ]; then
    need systemd-nspawn systemd-container
    need ip iproute2
    need pgrep procps
    need git git
    need openssl openssl
    /usr/bin/python3 -c 'import yaml' 2>/dev/null || missing+=(python3-yaml)
  fi
  if [ "$purpose" = kernels ]; then
    need mmdebstrap mmdebstrap
    need depmod kmod
    need mke2fs e2fsprogs
    need cpio cpio
    need unxz xz-utils
    need unzstd zstd
    [ -e /usr/share/keyrings/debian-archive-keyring.gpg ] || missing+=(debian-archive-keyring)
  fi
  if [ "$purpose" = kernels ] && boots_arm64; then
    need aarch64-linux-gnu-strip binutils-aarch64-linux-gnu
  fi
  if [ "$purpose" = kernels ] && runs_rust_tests_on_arm64; then
    # They run the installation scripts of the guest's packages.
    need qemu-aarch64-static qemu-user-static
    need update-binfmts binfmt-support
    need arch-test arch-test
  fi
  if [ "$purpose" = bench ]; then
    need prometheus-alertmanager prometheus-alertmanager
    need_postgresql
    need pip3 python3-pip
    need ip iproute2
    need nft nftables
    need unshare util-linux
  fi
  if [ "$purpose" = test-all ]; then
    need clickhouse-server clickhouse-server
    need influxd influxdb
    need rabbitmq-server rabbitmq-server
  fi
  if [ "$purpose" = test ] || [ "$purpose" = test-all ]; then
    need runc runc
    need podman podman
    need containerd containerd
    need docker-registry docker-registry
    need dockerd docker.io
    need lxc-execute lxc
    need bindfs bindfs
    need systemd-nspawn systemd-container
    need busybox busybox-static
    need strace strace
    need dnsmasq dnsmasq-base
    [ -d /var/lib/extrausers ] || missing+=(libnss-extrausers)
    need nc netcat-openbsd
    need socat socat
    need ncat ncat
    need ip iproute2
    need nft nftables
    [ -n "$(find /usr/lib -path '*/faketime/libfaketime.so.1' -print -quit)" ] || missing+=(libfaketime)
    need openssl openssl
    need promtool prometheus
    need prometheus-alertmanager prometheus-alertmanager
    need redis-server redis-server
    need_postgresql
    need python3 python3
    /usr/bin/python3 -c 'import yaml' 2>/dev/null || missing+=(python3-yaml)
    need aiosmtpd python3-aiosmtpd
    need rsyslogd rsyslog
    [ -n "$(find /usr/lib -path '*/rsyslog/lmnsd_ossl.so' -print -quit)" ] || missing+=(rsyslog-openssl)
    python3 -c 'import ensurepip' 2>/dev/null || missing+=(python3-venv)
    need unshare util-linux
    need find findutils
    need pgrep procps
    need nats-server nats-server
    need mosquitto mosquitto
    need pip3 python3-pip
    if ! first_command chromium-headless-shell chromium >/dev/null; then missing+=(CHROMIUM); fi
  fi
  if [ "$purpose" = test ] || [ "$purpose" = test-all ] || [ "$purpose" = check ]; then
    need node nodejs
    need npm npm
  fi
  if [ "$purpose" = check ]; then
    need git git
    need shfmt shfmt
    # Each major version of clang-format breaks lines differently.
    need clang-format-19 clang-format-19
  fi
}

# Tells the user of another distribution what to install. Only the packages for building are translated.
how_to_install() {
  local names=" ${missing[*]} "
  names=${names/ CLANG / clang llvm }
  names=${names/ CHROMIUM / chromium }
  if [ "$purpose" = build ] && command -v dnf >/dev/null; then
    names=${names/ build-essential / gcc }
    echo "run \`sudo dnf install${names/ libbpf-dev / libbpf-devel }\`, and repeat the command" | sed 's/ `,/`,/'
  else
    echo "install what Debian calls${names}with your package manager, and repeat the command"
  fi
}

install_packages() {
  [ ${#missing[@]} -eq 0 ] && return 0
  command -v apt-get >/dev/null || fail "$(how_to_install)"
  update_package_lists
  local packages=() package candidate
  for package in "${missing[@]}"; do
    if [ "$package" = CLANG ]; then
      for candidate in clang-{19,18,17,16,15,14} clang; do
        if apt-cache show "$candidate" >/dev/null 2>&1; then
          package=$candidate
          break
        fi
      done
      [ "$package" = clang ] || packages+=("${package/clang/llvm}")
    fi
    if [ "$package" = CHROMIUM ]; then
      # The tests are faster with the headless shell, which Ubuntu does not have.
      package=chromium-headless-shell
      apt-cache show "$package" >/dev/null 2>&1 || package=chromium
    fi
    packages+=("$package")
  done
  # Compilers recommend 450 MB of libraries that the build does not use. Container engines need their recommendations.
  local options=()
  [ "$purpose" != build ] || options=(--no-install-recommends)
  apt_install "${options[@]}" "${packages[@]}"
}

update_package_lists() {
  [ -z "${are_lists_updated:-}" ] || return 0
  say "updating package lists"
  as_root apt-get update -qq
  are_lists_updated=yes
}

apt_install() { # apt_install [OPTION...] PACKAGE...
  say "installing: $*"
  as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "$@" >/dev/null
}

version_at_least() { [ "$(printf '%s\n%s\n' "$2" "$1" | sort -V | head -n 1)" = "$2" ]; }

rust_is_good() {
  command -v cargo >/dev/null && command -v rustc >/dev/null &&
    version_at_least "$(rustc --version | awk '{print $2}')" "$rust_minimum"
}

install_rust() {
  rust_is_good && return 0
  if command -v apt-get >/dev/null; then
    update_package_lists
    if apt-cache show rustup >/dev/null 2>&1; then
      apt_install rustup
      rustup toolchain install stable --profile minimal --component clippy,rustfmt
      rustup default stable
    elif version_at_least "$(apt-cache policy rustc-web | awk '/Candidate/ {print $2}')" "$rust_minimum"; then
      apt_install rustc-web cargo-web
    fi
  fi
  rust_is_good || fail "Rust $rust_minimum or newer is required; install it from https://rustup.rs and repeat"
}

need_cargo_tool() { # need_cargo_tool SUBCOMMAND CRATE
  cargo "$1" --version >/dev/null 2>&1 && return 0
  say "installing: $2 (compiles for a few minutes)"
  cargo install --locked --quiet "$2"
}

# Emulators of AWS, Google Cloud Storage and Kafka, an OTLP collector, a generator of gRPC clients, a fuzzer for the REST API,
# the schemas of Kubernetes, and ClickHouse: Debian's is too old for the history. Each package is from its own makers.
install_python_tools() {
  local packages=('moto[s3]==5.2.7' flask flask-cors gcp-storage-emulator==2026.7.19 confluent-kafka==2.16.1 rotel==0.0.1a15
    grpcio-tools==1.86.0 schemathesis==4.32.5 kubernetes-validate==1.37.0 chdb-core==26.11.1)
  ! is_installed "$tools" "${packages[@]}" || return 0
  say "installing: ${packages[*]}"
  python3 -m venv "$tools"
  "$tools/bin/pip" install --quiet "${packages[@]}"
  ln -sf "$(find "$tools/lib" -name rotel-agent)" "$tools/bin/rotel-agent"
  echo "${packages[*]}" >"$tools/installed"
}

# Small servers for the tests of receivers that only conda-forge has.
install_small_servers() {
  if need_conda_packages small-servers ntfy=2 mailpit=1; then
    ln -sf ../small-servers/bin/{ntfy,mailpit} "$tools/bin"
  else
    say "ntfy and Mailpit are not available; their tests will be skipped"
  fi
}

# Large servers for `make test-all` and the benchmarks that only conda-forge has.
install_large_servers() {
  if need_conda_packages servers opensearch=3 minio-server=2025 kubernetes-server=1.34 etcd; then
    ln -sf ../servers/bin/{minio,kube-apiserver,etcd} "$tools/bin"
    ln -sf ../../dev/opensearch.sh "$tools/bin/opensearch"
  else
    say "OpenSearch, MinIO and Kubernetes are not available; their tests will be skipped"
  fi
}

# Whether the last installation to this directory had the same packages.
is_installed() { [ "$(cat "$1/installed" 2>/dev/null)" = "${*:2}" ]; } # is_installed DIRECTORY PACKAGE...

# Installs programs that Debian 12 does not have to .tools/NAME/bin.
need_conda_packages() { # need_conda_packages NAME PACKAGE...
  local prefix=$tools/$1 verb=create
  ! is_installed "$prefix" "${@:2}" || return 0
  command -v micromamba >/dev/null || {
    say "micromamba is required to install: ${*:2}"
    return 1
  }
  say "installing: ${*:2}"
  [ ! -d "$prefix/conda-meta" ] || verb=install
  micromamba "$verb" --yes --quiet --prefix "$prefix" --channel conda-forge "${@:2}" >/dev/null &&
    echo "${*:2}" >"$prefix/installed"
}

# Package lists that include arm64, for APT_CONFIG=.tools/apt/config. Those of the machine stay as they are.
need_arm64_lists() {
  mkdir -p "$tools"/apt/{lists,archives}/partial
  printf '%s;\n' "Dir::State::Lists \"$tools/apt/lists\"" "Dir::Cache \"$tools/apt\"" 'Debug::NoLocking "true"' \
    'APT::Sandbox::User "root"' 'APT::Architectures { "amd64"; "arm64"; }' >"$tools/apt/config"
  APT_CONFIG=$tools/apt/config apt-get update -qq
}

# The standard library for arm64 must be from the same build as the compiler. If rustup does not have it, Debian's
# compiler is unpacked to .tools/rust, where only dev/cross.sh uses it.
need_rust_for_arm64() {
  local target=aarch64-unknown-linux-gnu rust=$tools/rust libraries
  [ ! -d "$(rustc --print target-libdir --target $target)" ] && [ ! -x "$rust/rustc" ] || return 0
  say "installing: Rust for arm64"
  ! rustup target add $target 2>/dev/null || return 0
  need_arm64_lists
  rm -rf "$rust"
  mkdir -p "$rust"
  (
    cd "$rust"
    export APT_CONFIG=$tools/apt/config
    libraries=$(apt-cache depends --recurse --important rustc-web | grep -E '^lib(std-rust-web-[0-9.]+|llvm[0-9]+|z3-[0-9]+|edit2|xml2)$') ||
      fail "neither rustup nor the package rustc-web has Rust for arm64"
    # shellcheck disable=SC2086 # several names
    apt-get download -qq rustc-web libstd-rust-web-dev{,:arm64} $libraries
    for package in ./*.deb; do dpkg-deb -x "$package" . && rm "$package"; done
  )
  install -m 755 /dev/stdin "$rust/rustc" <<'END'
#!/bin/bash
# Not dash, which drops variables of Cargo with a hyphen in their names.
usr=$(dirname "$0")/usr
LD_LIBRARY_PATH=$usr/lib/x86_64-linux-gnu${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH} exec "$usr/bin/rustc" --sysroot "$usr" "$@"
END
}

# Unpacks qemu to .tools/qemu, because its package conflicts with other versions of qemu-utils.
need_qemu() { # need_qemu PACKAGE PROGRAM
  local qemu=$tools/qemu
  ! PATH=$PATH:$qemu command -v "$2" >/dev/null || return 0
  say "installing: qemu"
  rm -rf "${qemu:?}/$2.root"
  mkdir -p "$qemu"
  mmdebstrap --quiet --variant=extract --include="$1" bookworm "$qemu/$2.root" \
    "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian bookworm main"
  install -m 755 /dev/stdin "$qemu/$2" <<'END'
#!/bin/sh
root=$0.root libraries=lib/x86_64-linux-gnu
QEMU_MODULE_DIR=$root/usr/$libraries/qemu exec "$(find "$root" -type f -name ld-linux-x86-64.so.2)" \
  --library-path "$root/$libraries:$root/usr/$libraries" \
  "$root/usr/bin/${0##*/}" -L "$root/usr/share/qemu" -L "$root/usr/share/seabios" "$@"
END
}

need_images() { # need_images NAME...
  local build name
  build=$(dirname "$0")/hosts/build-image.sh
  mkdir -p "$tools/images"
  for name in "$@"; do "$build" --check "$name" || as_root "$build" "$name"; done
}

need_mdbook() { command -v mdbook >/dev/null || need_conda_packages mdbook mdbook=0.5; }

# Packages for the tests of the web UI.
install_web_packages() {
  local web
  web=$(realpath "$(dirname "$0")/../aggregator/web")
  [ ! "$web/node_modules/.package-lock.json" -nt "$web/package-lock.json" ] || return 0
  say "installing: npm packages of the web UI"
  (cd "$web" && npm ci --silent --no-audit --no-fund) ||
    say "npm packages are not available; the tests of the web UI will be skipped"
}

# Installs what deploy/packages/compile.sh needs besides the compilers: cargo-auditable, and the headers and libraries of an
# old glibc in .tools/glibc-ARCHITECTURE.
need_compile_tools() { # need_compile_tools ARCHITECTURE...
  local -A sysroots=([amd64]=sysroot_linux-64 [arm64]=sysroot_linux-aarch64)
  local architecture
  for architecture in "$@"; do
    need_conda_packages "glibc-$architecture" "${sysroots[$architecture]}=2.17" ||
      fail "the programs of packages are linked with glibc 2.17 from conda-forge, which could not be installed"
  done
  need_cargo_tool auditable cargo-auditable
}

# Unpacks what archives and images take from the distribution to .tools/system/ARCHITECTURE. The description of each
# package is where scanners look for it in an image without dpkg.
install_system_files() { # install_system_files ARCHITECTURE
  local system=$tools/system/$1 package runtime
  say "installing: C library, BusyBox, CA certificates and time zones for $1"
  rm -rf "$system" "$system.new"
  mkdir -p "$system.new/var/lib/dpkg/status.d"
  # It contains the copyright file of libgcc-s1.
  runtime=$(grep -o -m 1 'gcc-[0-9]*-base' <<<"$(apt-cache depends "libgcc-s1:$1")")
  (
    cd "$system.new"
    apt-get download -qq -o APT::Sandbox::User=root {base-files,busybox-static,libc6,libgcc-s1,"$runtime"}:"$1" ca-certificates tzdata
    for package in *.deb; do
      dpkg-deb --extract "$package" .
      dpkg-deb --field "$package" >"var/lib/dpkg/status.d/${package%%_*}"
      rm "$package"
    done
  )
  mv "$system.new" "$system"
}

# The npm packages that are part of the web UI, for their licences.
install_bundled_web_packages() {
  local web
  web=$(realpath "$(dirname "$0")/../aggregator/web")
  ! cmp -s "$web/package-lock.json" "$tools/web/installed" || return 0
  say "installing: npm packages that the web UI contains"
  install -D -m 644 -t "$tools/web" "$web"/package{,-lock}.json
  (cd "$tools/web" && npm ci --silent --omit=dev --ignore-scripts --no-audit --no-fund && cp package-lock.json installed)
}

need_packages
install_packages
install_rust
case $purpose in
  build) ;;
  cross) need_rust_for_arm64 ;;
  lab) need_images lab ;;
  detection) need_images detection debian-13 ;;
  kernels)
    need_qemu qemu-system-x86 qemu-system-x86_64
    if boots_arm64; then need_qemu qemu-system-arm qemu-system-aarch64; fi
    if runs_rust_tests_on_arm64; then
      # Without systemd, nothing has registered the emulator.
      arch-test arm64 >/dev/null || as_root update-binfmts --enable qemu-aarch64
    fi
    ;;
  docs) need_mdbook || cargo install --locked --quiet mdbook ;;
  packages)
    need_compile_tools "$(dpkg --print-architecture)"
    install_bundled_web_packages
    update_package_lists
    install_system_files "$(dpkg --print-architecture)"
    ;;
  release)
    need_compile_tools amd64 arm64
    need_conda_packages release cosign=3.0 syft=1 kubernetes-helm=4
    install_bundled_web_packages
    need_arm64_lists
    for architecture in amd64 arm64; do APT_CONFIG=$tools/apt/config install_system_files $architecture; done
    ;;
  test-packages)
    need_images debian-11 debian-12
    docker compose version >/dev/null 2>&1 || need_conda_packages compose docker-compose
    ;;
  cluster)
    need_cargo_tool nextest cargo-nextest
    need_conda_packages cluster kubernetes=1.34 kubernetes-helm etcd coredns traefik=3 prometheus # Debian's has no discovery for Kubernetes
    install_web_packages
    ;;
  bench)
    install_python_tools
    install_large_servers
    ;;
  test | test-all)
    need_cargo_tool nextest cargo-nextest
    install_python_tools
    install_small_servers
    [ "$purpose" = test ] || install_large_servers
    need_images detection-quick
    [ "$purpose" = test ] || need_images lab
    command -v helm >/dev/null || need_conda_packages kubernetes kubernetes-helm ||
      say "helm is not available; the tests of the chart will be skipped"
    # Debian's package would start a server that listens on all addresses.
    need_conda_packages openssh openssh=10 && ln -sf ../openssh/bin/sshd "$tools/bin" ||
      say "OpenSSH is not available; the test of logins will be skipped"
    install_web_packages
    need_mdbook || say "mdbook is not available; the tests will not build the book"
    ;;
  fuzz) need_cargo_tool fuzz cargo-fuzz ;;
  check)
    command -v cargo-deny >/dev/null || need_conda_packages deny cargo-deny=0.19 || need_cargo_tool deny cargo-deny
    command -v actionlint >/dev/null || need_conda_packages actionlint actionlint=1 ||
      say "actionlint is not available; the workflow will not be checked"
    install_web_packages
    ;;
  *) fail "unknown purpose '$purpose': expected build, cross, test, test-all, lab, detection, docs, packages, release, test-packages, cluster, kernels, fuzz, check or bench" ;;
esac
