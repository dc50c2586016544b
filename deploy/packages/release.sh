#!/usr/bin/env bash
# Creates an unsigned release for both architectures in target/dist.
#
#   release.sh REGISTRY [AMD64_BINARIES ARM64_BINARIES]
#
# The chart pulls its images from REGISTRY. The x86-64 packages and images also replace
# target/packages, so that the package and chart tests run on what is released.
#
# Run `dev/setup.sh release` to install the prerequisites. See build.sh for RULES and SOURCE_URL.
set -euo pipefail
cd "$(dirname "$0")/../.."
source deploy/packages/common.sh

readonly registry=${1:?usage: release.sh REGISTRY [AMD64_BINARIES ARM64_BINARIES]}
declare -rA bin_dirs=([amd64]=${2:-target/x86_64-unknown-linux-gnu/release}
  [arm64]=${3:-target/aarch64-unknown-linux-gnu/release})
readonly out=target/dist work=target/dist/work
declare -rA package_dirs=([amd64]=target/packages [arm64]=$work/packages)

# build_index NAME: builds a multi-arch OCI archive and writes an SBOM for each architecture
build_index() {
  local name=$1 archive=$out/$1-$version-oci.tar list=localhost/$1-index:$$ architecture image
  for architecture in amd64 arm64; do
    image=$work/$architecture-$name
    gunzip <"${package_dirs[$architecture]}/$name-$version-image.tar.gz" >"$image.tar"
    skopeo copy --quiet "docker-archive:$image.tar" "oci:$image:$version"
    syft scan --quiet "oci-dir:$image" --source-name "$registry/$name" --source-version "$version" \
      --output "spdx-json=$out/$name-$version-$architecture.spdx.json"
  done
  buildah manifest create "$list" "oci:$work/"{amd64,arm64}"-$name:$version" >/dev/null
  buildah manifest push --quiet --all --rm --format oci "$list" \
    "oci-archive:$archive:$registry/$name:$version" >/dev/null
}

[ "$(grep -cxE "(version|appVersion): $version" deploy/helm/tiercel/Chart.yaml)" = 2 ] ||
  fail "version and appVersion in Chart.yaml must be $version to match Cargo.toml"
rm -rf "$out" "${package_dirs[@]}"
mkdir -p "$work"

for architecture in amd64 arm64; do
  echo "building packages and images for $architecture"
  TIERCEL_ARCH=$architecture TIERCEL_BIN_DIR=${bin_dirs[$architecture]} \
    TIERCEL_PACKAGE_DIR=${package_dirs[$architecture]} \
    deploy/packages/build.sh >/dev/null
  cp "${package_dirs[$architecture]}"/{*.deb,*.rpm,*-linux-*.tar.gz} "$out"
done
build_index tiercel-agent
build_index tiercel-aggregator
rm -r "$work"

agent_digest=$(index_digest "$out/tiercel-agent-$version-oci.tar")
aggregator_digest=$(index_digest "$out/tiercel-aggregator-$version-oci.tar")
DIGESTS="$agent_digest $aggregator_digest" \
  pack_chart "$out" "registry: $registry" 'architectures: [amd64, arm64]'

(cd "$out" && sha256sum tiercel* >SHA256SUMS)
chmod a+r "$out"/*
ls -lh "$out"
