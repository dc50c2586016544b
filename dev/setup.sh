#!/usr/bin/env bash
# Installs the missing dependencies for a task. The need_* functions build a plan, which is printed
# before anything is installed. In a terminal, the script asks before it upgrades a package.
#
# New services stay disabled, existing ones are not restarted, no package is removed, and the
# default Rust toolchain doesn't change. Tools that the distribution doesn't package go in .tools.
#
#   setup.sh build|cross|test|test-integration|test-all|lab|ansible|detection|noise|docs|packages|
#            release|test-packages|cluster|publish|kernels|fuzz|check|bench|bench-sensor
set -euo pipefail

readonly task=${1:-build}
readonly rust_minimum=1.100
root=$(cd "$(dirname "$0")/.." && pwd -P)
readonly root tools=$root/.tools
cd "$root"
# The Makefile also puts .tools/path first. On Debian, only root has the sbin directories in PATH.
PATH=$tools/path:$PATH:/usr/sbin:/sbin

say() { printf 'setup: %s\n' "$*"; }
fail() {
  printf 'setup: %s\n' "$*" >&2
  exit 1
}

[ "$(uname)" = Linux ] || fail "Tiercel requires Linux. Start a Debian or Ubuntu VM, \
for example with Lima (\`brew install lima; limactl start; lima\`), then clone the repository there and try again."

as_root() {
  if [ "$(id -u)" -eq 0 ]; then "$@"; elif command -v sudo >/dev/null; then sudo "$@"; else
    fail "root or sudo is required to run: $*"
  fi
}

# Prints the first of the given commands that is installed.
first_command() {
  local name
  for name in "$@"; do command -v "$name" >/dev/null && {
    echo "$name"
    return 0
  }; done
  return 1
}

confirm() { # confirm QUESTION
  local answer
  read -r -p "setup: $1 [y/N] " answer && [[ $answer == [yY]* ]] || fail "nothing was installed"
}

descriptions=() steps=() upgraded=
plan() { # plan DESCRIPTION COMMAND...
  descriptions+=("$1")
  steps+=("$(printf '%q ' "${@:2}")")
}

run_plan() {
  [ ${#steps[@]} -gt 0 ] || return 0
  say "the following will be installed:"
  printf '  - %s\n' "${descriptions[@]}" | fold --spaces --width=110 | sed '/^  - /!s/^/    /'
  [ -z "$upgraded" ] || [ ! -t 0 ] || confirm "upgrade $(wc -w <<<"$upgraded") installed packages?"

  mkdir -p "$tools"/{bin,path}
  local step
  for step in "${!steps[@]}"; do
    say "[$((step + 1))/${#steps[@]}] installing ${descriptions[step]%%:*}"
    eval "${steps[step]}"
  done
}

# The Debian packages to install. Uppercase names are placeholders for packages whose name or
# availability depends on the release; `plan_packages` resolves them.
missing=()
need() { # need COMMAND PACKAGE
  command -v "$1" >/dev/null || missing+=("$2")
}

need_postgresql() {
  [ -n "$(find /usr/lib/postgresql -name initdb -print -quit 2>/dev/null)" ] || missing+=(postgresql)
}

need_docker() {
  need dockerd docker.io
  need docker DOCKER_CLI
  if grep -qs Y /sys/module/apparmor/parameters/enabled; then need apparmor_parser apparmor; fi
}

need_podman() { command -v podman >/dev/null || missing+=(podman catatonit netavark uidmap); }

need_chromium() { # need_chromium PACKAGE
  ! command -v chromium >/dev/null || return 0
  if grep -qsx ID=ubuntu /etc/os-release; then
    say "the browser tests need Chromium or Chrome; install one yourself, because Ubuntu's snap starts services"
  else
    missing+=("$1" fonts-liberation)
  fi
}

# See dev/kernels/test.sh for KERNELS and SCENARIOS.
boots_arm64() { [[ ${KERNELS:-arm64} == *arm64* ]]; }
runs_rust_tests_on_arm64() { [[ ${KERNELS:-} == *arm64* && ${SCENARIOS:-} == *rust-tests* ]]; }

runs_tests() { [[ $task =~ ^(test|test-integration|test-all)$ ]]; }
runs_integration_tests() { [[ $task =~ ^(test-integration|test-all)$ ]]; }

need_packages() {
  [ -e /etc/ssl/certs/ca-certificates.crt ] || missing+=(ca-certificates)
  need cc build-essential
  need make make
  need curl curl
  need jq jq
  if ! first_command clang-{20,19,18,17,16,15,14} clang >/dev/null; then missing+=(CLANG); fi
  [ -e /usr/include/bpf/bpf_helpers.h ] || missing+=(libbpf-dev)
  if [ "$task" = cross ] || { [ "$task" = kernels ] && boots_arm64; }; then
    need aarch64-linux-gnu-gcc gcc-aarch64-linux-gnu
    [ -e /usr/aarch64-linux-gnu/include/stdio.h ] || missing+=(libc6-dev-arm64-cross)
  fi
  if [ "$task" = packages ] || [ "$task" = release ]; then
    need strip binutils
    need buildah buildah
    need git git
    need runc runc
    need patchelf patchelf
    need rpmbuild rpm
  fi
  if [ "$task" = release ]; then
    need aarch64-linux-gnu-strip binutils-aarch64-linux-gnu
    need qemu-aarch64-static qemu-user-static
    need skopeo skopeo
    need docker-registry docker-registry
    need ip iproute2
  fi
  if [ "$task" = cluster ]; then
    need containerd containerd
    need_podman
    need ip iproute2
    need iptables iptables
    need busybox busybox-static
    need nginx nginx-light
    need prometheus-node-exporter prometheus-node-exporter
    need redis-server redis-server
    need rsyslogd rsyslog
    need docker-registry docker-registry
    need_chromium chromium
    need openssl openssl
    [ -e /usr/lib/cni/bridge ] || missing+=(containernetworking-plugins)
  fi
  if [ "$task" = test-packages ]; then
    need_docker
    need ip iproute2
    need mmdebstrap mmdebstrap
    need openssl openssl
    need systemd-nspawn systemd-container
  fi
  if [[ $task =~ ^(lab|ansible|detection|noise|test-integration|test-all)$ ]]; then
    need mmdebstrap mmdebstrap
    need ssh openssh-client
  fi
  if [ "$task" = ansible ]; then need ansible-playbook ansible-core; fi
  if [ "$task" = lab ] || [ "$task" = ansible ]; then
    need systemd-nspawn systemd-container
    need ip iproute2
    need pgrep procps
    need python3 python3
    need socat socat
  fi
  if [ "$task" = noise ]; then
    need curl curl
    [ -n "$(find /usr/lib -path '*/faketime/libfaketime.so.1' -print -quit)" ] || missing+=(libfaketime)
  fi
  if [ "$task" = detection ] || [ "$task" = noise ]; then
    need systemd-nspawn systemd-container
    need ip iproute2
    need pgrep procps
    need git git
    need openssl openssl
    /usr/bin/python3 -c 'import yaml' 2>/dev/null || missing+=(python3-yaml)
  fi
  if [ "$task" = kernels ]; then
    need mmdebstrap mmdebstrap
    need depmod kmod
    need mke2fs e2fsprogs
    need cpio cpio
    need unxz xz-utils
    need unzstd zstd
    [ -e /usr/share/keyrings/debian-archive-keyring.gpg ] || missing+=(debian-archive-keyring)
  fi
  if [ "$task" = kernels ] && runs_rust_tests_on_arm64; then
    # Needed to run the guest packages' maintainer scripts.
    need qemu-aarch64-static qemu-user-static
    need update-binfmts binfmt-support
    need arch-test arch-test
  fi
  if [ "$task" = bench ]; then
    need prometheus-alertmanager prometheus-alertmanager
    need_postgresql
    need pip3 python3-pip
    need ip iproute2
    need nft nftables
    need unshare util-linux
  fi
  if [ "$task" = bench-sensor ]; then
    need python3 python3
    need redis-server redis-server
    need redis-benchmark redis-tools
    need nginx nginx-light
    need wrk wrk
  fi
  if [ "$task" = test-all ]; then
    need age age
    need nginx nginx-light
    need clickhouse-server CLICKHOUSE
    need influxd influxdb
    need rabbitmq-server rabbitmq-server
  fi
  # Keep this list to a browser and small command-line tools. Services go in the next one.
  if runs_tests; then
    need ip iproute2
    need openssl openssl
    need pgrep procps
    need python3 python3
    first_command chromium-headless-shell chromium-browser google-chrome >/dev/null || need_chromium CHROMIUM
  fi
  if runs_integration_tests; then
    need runc runc
    need_podman
    need containerd containerd
    need docker-registry docker-registry
    need_docker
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
    need nft nftables
    [ -n "$(find /usr/lib -path '*/faketime/libfaketime.so.1' -print -quit)" ] || missing+=(libfaketime)
    need promtool prometheus
    need prometheus-alertmanager prometheus-alertmanager
    need redis-server redis-server
    need_postgresql
    /usr/bin/python3 -c 'import yaml' 2>/dev/null || missing+=(python3-yaml)
    need aiosmtpd python3-aiosmtpd
    need rsyslogd rsyslog
    [ -n "$(find /usr/lib -path '*/rsyslog/lmnsd_ossl.so' -print -quit)" ] || missing+=(rsyslog-openssl)
    python3 -c 'import ensurepip' 2>/dev/null || missing+=(python3-venv)
    # The OTLP collector links against libpython.
    [[ $(ldconfig -p) == *"$(libpython).so"* ]] || missing+=(LIBPYTHON)
    need nats-server nats-server
    need mosquitto mosquitto
    need pip3 python3-pip
    need fusermount fuse3
  fi
  if [ "$task" = check ]; then
    need git git
    need python3 python3
    python3 -c 'import ensurepip' 2>/dev/null || missing+=(python3-venv)
    need shfmt shfmt
    # Each major version of clang-format breaks lines differently.
    need clang-format-19 clang-format-19
  fi
}

# Prints installation instructions for distributions without apt. Only the build dependencies are
# mapped to dnf package names.
install_hint() {
  local names=" ${missing[*]} "
  names=${names/ CLANG / clang llvm }
  names=${names/ CHROMIUM / chromium }
  names=${names/ LIBPYTHON / libpython3 }
  names=${names/ DOCKER_CLI / docker-cli }
  names=${names/ CLICKHOUSE / clickhouse-server }
  if [ "$task" = build ] && command -v dnf >/dev/null; then
    names=${names/ build-essential / gcc }
    echo "run \`sudo dnf install${names/ libbpf-dev / libbpf-devel }\`, and try again" | sed 's/ `,/`,/'
  else
    echo "install the equivalents of the Debian packages${names}and try again"
  fi
}

# Prints the first of the given packages that is available from apt.
first_package() {
  local name
  for name in "$@"; do [[ $(LC_ALL=C apt-cache policy "$name") =~ Candidate:\ [0-9] ]] && {
    echo "$name"
    return 0
  }; done
  return 1
}

# Prints the name of the system Python's shared library, such as libpython3.11.
libpython() {
  if [ -x /usr/bin/python3 ]; then
    /usr/bin/python3 -c 'import sys; print(f"libpython3.{sys.version_info.minor}")'
  else
    apt-cache depends libpython3-stdlib 2>/dev/null | grep -o 'libpython3\.[0-9]*' | sort -u | grep . || echo libpython3
  fi
}

# Skip recommended packages, which would add daemons such as Avahi and the Prometheus node exporter.
readonly apt_options=(--no-install-recommends --no-remove --no-upgrade)

plan_packages() {
  [ ${#missing[@]} -gt 0 ] || return 0
  command -v apt-get >/dev/null || fail "$(install_hint)"
  update_package_lists

  local packages=() package
  for package in "${missing[@]}"; do
    case $package in
      CLANG)
        package=$(first_package clang-{19,18,17,16,15,14} clang)
        packages+=("${package/clang/llvm}")
        ;;
      # The tests are faster with the headless shell.
      CHROMIUM) package=$(first_package chromium-headless-shell chromium) ;;
      LIBPYTHON) package=$(first_package "$(libpython)"{,t64}) ;;
      DOCKER_CLI) package=$(first_package docker-cli docker.io) ;;
      CLICKHOUSE) package=$(first_package clickhouse-server) || say "clickhouse-server is not available from apt" ;;
      mmdebstrap) packages+=(arch-test debian-archive-keyring gpg) ;;
    esac
    [ -z "$package" ] || packages+=("$package")
  done
  [ ${#packages[@]} -gt 0 ] || return 0

  local changes new
  changes=$(apt-get install --simulate "${apt_options[@]}" "${packages[@]}") ||
    fail "$changes"$'\n'"the required packages conflict with this system; use a virtual machine"
  new=$(awk '$1 == "Inst" && $3 !~ /^\[/ { print $2 }' <<<"$changes" | sort | xargs)
  upgraded=$(awk '$1 == "Inst" && $3 ~ /^\[/ { print $2 }' <<<"$changes" | sort | xargs)
  plan "system packages, with their services disabled: $new${upgraded:+$'\n'These will also be upgraded: $upgraded}" \
    apt_install "${packages[@]}"
}

update_package_lists() {
  [ -z "${are_lists_updated:-}" ] || return 0
  say "updating package lists"
  as_root apt-get update -qq
  are_lists_updated=yes
}

apt_install() { # apt_install PACKAGE...
  # Don't create the default cluster, which an existing postgresql.service would start at next boot.
  local postgresql_config=/etc/postgresql-common/createcluster.d/tiercel-setup.conf
  if [[ " $* " == *" postgresql "* ]]; then
    as_root mkdir -p "${postgresql_config%/*}"
    echo 'create_main_cluster = false' | as_root tee "$postgresql_config" >/dev/null
  fi

  # SYSTEMD_OFFLINE makes systemctl ignore requests to start, stop or restart a service. Unlike a
  # policy-rc.d file, it affects only this command and cannot be left behind.
  local log=$tools/apt.log
  as_root env DEBIAN_FRONTEND=noninteractive SYSTEMD_OFFLINE=1 NEEDRESTART_SUSPEND=1 \
    apt-get install -y -qq "${apt_options[@]}" -o DPkg::Options::=--force-confold \
    -o "DPkg::Pre-Install-Pkgs::=$(printf %q "$root/dev/disable-new-services.sh")" "$@" >"$log" 2>&1 ||
    fail "apt-get failed; $log ends with:"$'\n'"$(tail "$log")"

  as_root rm -f "$postgresql_config"
  [ ! -d /run/systemd/system ] || as_root systemctl daemon-reload
  say "any new services are disabled; to use one yourself, run 'sudo systemctl enable --now NAME'"
}

version_at_least() { [ "$(printf '%s\n%s\n' "$2" "$1" | sort -V | head -n 1)" = "$2" ]; }

has_supported_rust() {
  command -v cargo >/dev/null && command -v rustc >/dev/null &&
    version_at_least "$(rustc --version | awk '{print $2}')" "$rust_minimum"
}

need_rust() {
  ! has_supported_rust || return 0
  local hint="Rust $rust_minimum or newer is required; install it from https://rustup.rs and try again"

  if ! command -v rustup >/dev/null; then
    # Install Rust from apt only if there is no compiler yet, because the packages would replace an
    # existing one.
    ! command -v rustc >/dev/null && command -v apt-get >/dev/null || fail "$hint"
    update_package_lists
    if ! first_package rustup >/dev/null; then
      version_at_least "$(LC_ALL=C apt-cache policy rustc-web | awk '/Candidate/ {print $2}')" "$rust_minimum" || fail "$hint"
      plan "Rust: rustc-web cargo-web" apt_install rustc-web cargo-web
      return
    fi
    plan rustup apt_install rustup
  fi
  plan "Rust $rust_minimum, as a rustup override for this checkout" install_toolchain
}

install_toolchain() {
  rustup toolchain install "$rust_minimum" --no-self-update --profile minimal --component clippy,rustfmt
  rustup override set "$rust_minimum" --path "$root"
}

need_cargo_tool() { # need_cargo_tool SUBCOMMAND CRATE
  cargo "$1" --version >/dev/null 2>&1 || plan "$2 with Cargo (takes a few minutes)" cargo install --locked --quiet "$2"
}

# AWS, Google Cloud Storage and Kafka emulators, an OTLP collector, a gRPC client generator, a REST
# API fuzzer, Kubernetes schemas, and ClickHouse (Debian's version is too old for the history
# store). Each package is published by its upstream project.
need_python_tools() {
  local packages=('moto[s3]==5.2.7' flask flask-cors gcp-storage-emulator==2026.7.19 confluent-kafka==2.16.1 rotel==0.0.1a15
    grpcio-tools==1.86.0 schemathesis==4.32.5 kubernetes-validate==1.37.0 chdb-core==26.11.1)
  is_installed "$tools" "${packages[@]}" || plan "Python packages in .tools: ${packages[*]}" install_python_packages "${packages[@]}"
}

install_python_packages() { # install_python_packages PACKAGE...
  python3 -m venv "$tools"
  "$tools/bin/pip" install --quiet "$@"
  ln -sf "$(find "$tools/lib" -name rotel-agent)" "$tools/bin/rotel-agent"
  echo "$*" >"$tools/installed"
}

# The version is pinned because the formatting changes between releases.
need_ruff() {
  local package=ruff==0.17.8
  is_installed "$tools/ruff" $package || plan "$package in .tools/ruff" install_ruff $package
}

install_ruff() { # install_ruff PACKAGE
  python3 -m venv "$tools/ruff"
  "$tools/ruff/bin/pip" install --quiet "$1"
  echo "$1" >"$tools/ruff/installed"
}

need_large_servers() { need_conda_packages servers opensearch=3 minio-server=2025 kubernetes-server=1.34 etcd; }

need_nextest() { command -v cargo-nextest >/dev/null || need_conda_packages nextest cargo-nextest=0.9; }

# Debian 12 and Ubuntu 24.04 have only Node.js 18.
need_node() {
  command -v npm >/dev/null && version_at_least "$(node --version)" v26 || need_conda_packages node nodejs=26
}

need_compat_data() {
  [ -d "${TIERCEL_COMPAT_DIR:-.compat-data}" ] || plan "Falco's rules and captures in .compat-data" download_compat_data
}

download_compat_data() { dev/compat-data.sh || say "the download failed; tests that need this data will be skipped"; }

# An AppArmor profile, such as Ubuntu's for rsyslog, keeps a server from reading a test's
# configuration. Profiles are matched by path, so the tests run a copy of the server's binary.
copy_confined_servers() {
  local server
  for server in rsyslogd mosquitto; do
    if compgen -G "/etc/apparmor.d/*$server" >/dev/null && ! cmp -s {/usr/sbin,"$tools/bin"}/$server; then
      install "/usr/sbin/$server" "$tools/bin"
    fi
  done
}

# Succeeds if the last install into DIRECTORY used the same package list.
is_installed() { [ "$(cat "$1/installed" 2>/dev/null)" = "${*:2}" ]; } # is_installed DIRECTORY PACKAGE...

# Installs conda-forge packages in .tools/NAME, for tools that have no suitable Debian 12 package.
need_conda_packages() { # need_conda_packages NAME PACKAGE...
  ! is_installed "$tools/$1" "${@:2}" || return 0
  if ! command -v micromamba >/dev/null && [[ ${steps[*]} != *install_micromamba* ]]; then
    plan "micromamba in .tools/path" install_micromamba
  fi
  plan "conda-forge packages in .tools/$1: ${*:2}" install_conda_packages "$@"
}

install_conda_packages() { # install_conda_packages NAME PACKAGE...
  local prefix=$tools/$1 verb=create
  [ ! -d "$prefix/conda-meta" ] || verb=install
  MAMBA_ROOT_PREFIX=${MAMBA_ROOT_PREFIX:-$tools/mamba} \
    micromamba "$verb" --yes --quiet --prefix "$prefix" --channel conda-forge "${@:2}" >/dev/null || {
    # conda-forge doesn't have every test server for every architecture.
    [[ $1 == *servers ]] || fail "failed to install ${*:2}"
    say "failed to install ${*:2}; their tests will be skipped"
    return
  }

  case $1 in
    buf) ln -sf ../buf/bin/buf "$tools/path" ;;
    nextest) ln -sf ../nextest/bin/cargo-nextest "$tools/path" ;;
    node) ln -sf ../node/bin/{node,npm,npx} "$tools/path" ;;
    openssh) ln -sf ../openssh/bin/sshd "$tools/bin" ;;
    small-servers) ln -sf ../small-servers/bin/{ntfy,mailpit} "$tools/bin" ;;
    servers)
      ln -sf ../servers/bin/{minio,kube-apiserver,etcd} "$tools/bin"
      ln -sf ../../dev/opensearch.sh "$tools/bin/opensearch"
      ;;
  esac
  hash -r
  echo "${*:2}" >"$prefix/installed"
}

install_micromamba() {
  local release=https://github.com/mamba-org/micromamba-releases/releases/download/2.9.0-0
  local download=$tools/micromamba.download hint="install micromamba yourself and try again" platform sha256
  case $(uname -m) in
    x86_64) platform=linux-64 sha256=366cd9cd8be14df1ab8ed50352a82111082a36686b2d389fdb79a92c3fafb3e3 ;;
    aarch64) platform=linux-aarch64 sha256=9f93b974adcb4d166996af969b6cd371287d1a3e52733704727884d9b74cb7a7 ;;
    *) fail "unsupported architecture $(uname -m); $hint" ;;
  esac

  curl --fail --silent --show-error --location --max-time 600 --output "$download" "$release/micromamba-$platform" ||
    fail "failed to download micromamba; $hint"
  sha256sum --check --status <<<"$sha256  $download" || fail "$download has the wrong checksum; $hint"
  chmod +x "$download"
  mv "$download" "$tools/path/micromamba"
}

# Fetches private package lists that include arm64, leaving the system's lists untouched. Use them
# with APT_CONFIG=.tools/apt/config.
update_arm64_lists() {
  mkdir -p "$tools"/apt/{lists,archives}/partial
  printf '%s;\n' "Dir::State::Lists \"$tools/apt/lists\"" "Dir::Cache \"$tools/apt\"" 'Debug::NoLocking "true"' \
    'APT::Sandbox::User "root"' 'APT::Architectures { "amd64"; "arm64"; }' >"$tools/apt/config"
  APT_CONFIG=$tools/apt/config apt-get update -qq
}

# The arm64 standard library must come from the same build as the compiler. If rustup can't provide
# it, Debian's compiler is unpacked into .tools/rust, where only dev/cross.sh uses it.
need_rust_for_arm64() {
  [ -d "$(rustc --print target-libdir --target aarch64-unknown-linux-gnu 2>/dev/null)" ] || [ -x "$tools/rust/rustc" ] ||
    plan "Rust for arm64" install_rust_for_arm64
}

install_rust_for_arm64() {
  local target=aarch64-unknown-linux-gnu rust=$tools/rust libraries
  ! rustup target add $target 2>/dev/null || return 0
  update_arm64_lists
  rm -rf "$rust"
  mkdir -p "$rust"
  (
    cd "$rust"
    export APT_CONFIG=$tools/apt/config
    libraries=$(apt-cache depends --recurse --important rustc-web | grep -E '^lib(std-rust-web-[0-9.]+|llvm[0-9]+|z3-[0-9]+|edit2|xml2)$') ||
      fail "neither rustup nor the rustc-web package provides Rust for arm64"
    # shellcheck disable=SC2086 # word splitting is intended
    apt-get download -qq rustc-web libstd-rust-web-dev{,:arm64} $libraries
    for package in ./*.deb; do dpkg-deb -x "$package" . && rm "$package"; done
  )
  install -m 755 /dev/stdin "$rust/rustc" <<'END'
#!/bin/bash
# Use Bash, because dash drops Cargo's environment variables that have hyphens in their names.
usr=$(dirname "$0")/usr
LD_LIBRARY_PATH=$usr/lib/x86_64-linux-gnu${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH} exec "$usr/bin/rustc" --sysroot "$usr" "$@"
END
}

# Unpacks QEMU into .tools/qemu, because its package conflicts with other versions of qemu-utils.
need_qemu() { # need_qemu PACKAGE PROGRAM
  PATH=$PATH:$tools/qemu command -v "$2" >/dev/null || plan "$1 in .tools/qemu" install_qemu "$@"
}

install_qemu() { # install_qemu PACKAGE PROGRAM
  local qemu=$tools/qemu
  rm -rf "${qemu:?}/$2.root"
  mkdir -p "$qemu/$2.root"
  # If mmdebstrap wrote the files itself, they would belong to a subordinate UID, not the user.
  mmdebstrap --quiet --variant=extract --format=tar --include="$1" bookworm - \
    "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian bookworm main" |
    tar -x --no-same-owner --exclude=./dev -C "$qemu/$2.root"
  install -m 755 /dev/stdin "$qemu/$2" <<'END'
#!/bin/sh
root=$0.root libraries=lib/x86_64-linux-gnu
QEMU_MODULE_DIR=$root/usr/$libraries/qemu exec "$(find "$root" -type f -name ld-linux-x86-64.so.2)" \
  --library-path "$root/$libraries:$root/usr/$libraries" \
  "$root/usr/bin/${0##*/}" -L "$root/usr/share/qemu" -L "$root/usr/share/seabios" "$@"
END
}

need_images() { # need_images NAME...
  local build=dev/hosts/build-image.sh cache=${XDG_CACHE_HOME:-~/.cache}/tiercel/images name
  # Keep images outside the checkout, because their root-owned files would break `git clean`.
  if [ "$(id -u)" -ne 0 ] && [ ! -d "$tools/images" ]; then
    mkdir -p "$cache" "$tools"
    ln -sfn "$cache" "$tools/images"
  fi

  mkdir -p "$tools/images"
  for name in "$@"; do "$build" --check "$name" || plan "the $name test host image" as_root "$build" "$name"; done
}

need_mdbook() { command -v mdbook >/dev/null || need_conda_packages mdbook mdbook=0.5; }

# Dependencies for the web UI tests.
need_web_packages() {
  need_node
  [ aggregator/web/node_modules/.package-lock.json -nt aggregator/web/package-lock.json ] ||
    plan "npm packages in aggregator/web/node_modules" env --chdir=aggregator/web npm ci --silent --no-audit --no-fund
}

# Installs what deploy/packages/compile.sh needs besides the compilers: cargo-auditable, and an old
# glibc sysroot in .tools/glibc-ARCHITECTURE.
need_compile_tools() { # need_compile_tools ARCHITECTURE...
  local -A sysroots=([amd64]=sysroot_linux-64 [arm64]=sysroot_linux-aarch64)
  local architecture
  for architecture in "$@"; do
    need_conda_packages "glibc-$architecture" "${sysroots[$architecture]}=2.17"
  done
  need_cargo_tool auditable cargo-auditable
}

# Unpacks the distribution files that ship in archives and images into .tools/system/ARCHITECTURE.
# Package metadata goes in status.d, where scanners expect it in images without dpkg.
install_system_files() { # install_system_files ARCHITECTURE
  local system=$tools/system/$1 package runtime
  rm -rf "$system" "$system.new"
  mkdir -p "$system.new/var/lib/dpkg/status.d"
  # This package contains libgcc-s1's copyright file.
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

install_release_system_files() {
  local architecture
  update_arm64_lists
  for architecture in amd64 arm64; do APT_CONFIG=$tools/apt/config install_system_files $architecture; done
}

# Installs the npm packages bundled in the web UI, so their licenses can be collected.
need_bundled_web_packages() {
  need_node
  cmp -s aggregator/web/package-lock.json "$tools/web/installed" || plan "npm packages in .tools/web" install_bundled_web_packages
}

install_bundled_web_packages() {
  install -D -m 644 -t "$tools/web" aggregator/web/package{,-lock}.json
  (cd "$tools/web" && npm ci --silent --omit=dev --ignore-scripts --no-audit --no-fund && cp package-lock.json installed)
}

need_publishing_tools() { need_conda_packages release cosign=3.0 kubernetes-helm=4; }

# The machine that holds the signing key needs no compilers.
if [ "$task" = publish ]; then
  need curl curl
  need jq jq
  need skopeo skopeo
  plan_packages
  need_publishing_tools
  run_plan
  exit
fi

need_packages
plan_packages
need_rust
case $task in
  build | bench-sensor) ;;
  cross) need_rust_for_arm64 ;;
  lab | ansible) need_images lab ;;
  detection) need_images detection debian-13 ;;
  noise) need_images detection boto3 ;;
  kernels)
    need_qemu qemu-system-x86 qemu-system-x86_64
    if boots_arm64; then need_qemu qemu-system-arm qemu-system-aarch64; fi
    if runs_rust_tests_on_arm64; then
      # Without systemd, the emulator isn't registered automatically.
      arch-test arm64 >/dev/null 2>&1 || plan "a binfmt handler for arm64" as_root update-binfmts --enable qemu-aarch64
    fi
    ;;
  docs) need_mdbook ;;
  packages)
    need_compile_tools "$(dpkg --print-architecture)"
    need_bundled_web_packages
    update_package_lists
    plan "base files for images in .tools/system" install_system_files "$(dpkg --print-architecture)"
    ;;
  release)
    need_compile_tools amd64 arm64
    need_publishing_tools
    need_conda_packages syft syft=1
    need_bundled_web_packages
    plan "base files for images in .tools/system" install_release_system_files
    ;;
  test-packages)
    need_images debian-11 debian-12 services
    docker compose version >/dev/null 2>&1 || need_conda_packages compose docker-compose
    ;;
  cluster)
    need_nextest
    # Debian builds Prometheus without Kubernetes service discovery.
    need_conda_packages cluster kubernetes=1.34 kubernetes-helm etcd coredns traefik=3 prometheus
    need_web_packages
    ;;
  bench)
    need_python_tools
    need_large_servers
    ;;
  test)
    need_nextest
    need_web_packages
    need_compat_data
    ;;
  test-integration | test-all)
    need_nextest
    need_python_tools
    need_conda_packages small-servers ntfy=2 mailpit=1
    [ "$task" != test-all ] || need_large_servers
    need_images detection-quick
    [ "$task" != test-all ] || need_images lab
    command -v helm >/dev/null || need_conda_packages kubernetes kubernetes-helm
    # Debian's package would start a server that listens on all addresses.
    need_conda_packages openssh openssh=10
    need_web_packages
    need_mdbook
    need_compat_data
    ;;
  fuzz) need_cargo_tool fuzz cargo-fuzz ;;
  check)
    command -v cargo-deny >/dev/null || need_conda_packages deny cargo-deny=0.19
    command -v actionlint >/dev/null || need_conda_packages actionlint actionlint=1
    # The version is pinned because each release adds words to the dictionary.
    need_conda_packages typos typos=1.47
    need_conda_packages buf buf=1.66
    need_ruff
    need_web_packages
    ;;
  *) fail "unknown task '$task': expected build, cross, test, test-integration, test-all, lab, ansible, detection, noise, docs, packages, release, publish, test-packages, cluster, kernels, fuzz, check, bench or bench-sensor" ;;
esac

run_plan
if runs_integration_tests; then copy_confined_servers; fi
