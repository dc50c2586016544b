#!/usr/bin/env bash
# Compiles release binaries that also run on distributions with an old glibc.
#
#   compile.sh amd64|arm64 BINARY...
#
# The output goes to target/{x86_64,aarch64}-unknown-linux-gnu/release.
#
# A binary may not run on an older glibc than it was linked against, so this script builds against
# the glibc 2.17 sysroot that `dev/setup.sh packages` installs.
set -euo pipefail
cd "$(dirname "$0")/../.."
source deploy/packages/common.sh

# The oldest version that the manual lists as supported (Amazon Linux 2).
readonly oldest_supported_glibc=2.26

[ $# -ge 2 ] || fail "usage: compile.sh amd64|arm64 BINARY..."
readonly architecture=$1 binaries=("${@:2}")
machine=$(machine_name "$architecture")
readonly machine target=$machine-unknown-linux-gnu

sysroot=$(realpath -e ".tools/glibc-$architecture/$machine-conda-linux-gnu/sysroot") ||
  fail "glibc sysroot not found; run dev/setup.sh packages (or release, for both architectures)"

# Debian's compilers search the system C library before `--sysroot`. The extra options put the
# sysroot's headers, startup files and libraries first.
export "CFLAGS_${target//-/_}=--sysroot=$sysroot -isystem $sysroot/usr/include"
link_options=("--sysroot=$sysroot" "-B$sysroot/usr/lib64" "-L$sysroot/usr/lib64")
# The build host's libgcc_s refers to symbols from a newer glibc. They can be left undefined,
# because the binaries load the target host's libgcc_s at run time.
link_options+=('-Wl,--allow-shlib-undefined')
export RUSTFLAGS="${RUSTFLAGS:-} ${link_options[*]/#/-Clink-arg=}"

# `cargo auditable` embeds the dependency list in each binary for vulnerability scanners. Passing
# `--target` keeps RUSTFLAGS away from build scripts, so they link against the host's C library.
dev/cross.sh "$architecture" \
  "${CARGO:-cargo}" auditable build --release --locked --target "$target" "${binaries[@]/#/--package=}"

for binary in "${binaries[@]}"; do
  ! grep --quiet TIERCEL_PLANTED_CRASHES "target/$target/release/$binary" ||
    fail "$binary was built with the test-only \`planted\` feature"
  required=$(required_glibc "target/$target/release/$binary")
  dpkg --compare-versions "$required" le $oldest_supported_glibc ||
    fail "$binary requires glibc $required but must run on $oldest_supported_glibc"
  echo "$binary for $architecture requires glibc $required"
done
