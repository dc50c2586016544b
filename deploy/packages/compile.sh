#!/usr/bin/env bash
# Compiles programs for packages, so that they also run on distributions with an old C library.
#
#   compile.sh amd64|arm64 PROGRAM...
#       results in target/x86_64-unknown-linux-gnu/release or target/aarch64-unknown-linux-gnu/release
#
# A program needs at least the version of glibc that it was linked with. So the compilers of this
# machine get the headers and libraries of glibc 2.17, which `dev/setup.sh packages` installs.
set -euo pipefail
cd "$(dirname "$0")/../.."
source deploy/packages/common.sh

# The oldest version that the manual promises: that of Amazon Linux 2.
readonly promised_glibc=2.26

[ $# -ge 2 ] || fail "usage: compile.sh amd64|arm64 PROGRAM..."
readonly architecture=$1 programs=("${@:2}")
machine=$(machine_of "$architecture")
readonly machine target=$machine-unknown-linux-gnu

sysroot=$(realpath -e ".tools/glibc-$architecture/$machine-conda-linux-gnu/sysroot") ||
  fail "the old C library is missing: run dev/setup.sh packages, or release for both architectures"

# Debian's compilers search their own C library even before that of `--sysroot`. The other options
# put the old headers, start files and libraries first.
export "CFLAGS_${target//-/_}=--sysroot=$sysroot -isystem $sysroot/usr/include"
link_options=("--sysroot=$sysroot" "-B$sysroot/usr/lib64" "-L$sysroot/usr/lib64")
# The libgcc_s of this machine needs a newer glibc, but the programs will use that of their host.
link_options+=('-Wl,--allow-shlib-undefined')
export RUSTFLAGS="${RUSTFLAGS:-} ${link_options[*]/#/-Clink-arg=}"

# `cargo auditable` writes the list of its crates into each program, where scanners find it. With
# `--target`, build scripts do not get RUSTFLAGS, and use the C library of this machine.
dev/cross.sh "$architecture" \
  "${CARGO:-cargo}" auditable build --release --locked --target "$target" "${programs[@]/#/--package=}"

for program in "${programs[@]}"; do
  needed=$(needed_glibc "target/$target/release/$program")
  dpkg --compare-versions "$needed" le $promised_glibc ||
    fail "$program needs glibc $needed, but must run with $promised_glibc"
  echo "$program for $architecture needs glibc $needed"
done
