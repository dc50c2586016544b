#!/usr/bin/env bash
# Tests the release in target/dist: signs it with a new key, publishes it to a temporary registry,
# verifies it as a user would, and inspects the images and packages for both architectures. Runs in
# a loopback-only network namespace.
set -euo pipefail
shopt -s inherit_errexit
[ "${1:-}" = isolated ] || exec unshare --net "$0" isolated
cd "$(dirname "$0")/../.."
source dev/shell.sh
source deploy/packages/common.sh

readonly root=$PWD release=$PWD/target/dist
readonly REGISTRY=127.0.0.1:5000/tiercel
declare -rA machines=([amd64]=x86_64 [arm64]=aarch64) \
elf_machines=([amd64]='Advanced Micro Devices X86-64' [arm64]=AArch64)
declare -rA package_binaries=(['tiercel-agent']=tiercel-agent ['tiercel-aggregator']=tiercel-aggregator
  ['tiercelctl']='tiercel-certs tiercelctl')
declare -rA image_binaries=(['tiercel-agent']='tiercel-agent tiercelctl'
  ['tiercel-aggregator']='tiercel-aggregator tiercel-certs tiercelctl')

assert_equal() { # assert_equal SUBJECT EXPECTED ACTUAL
  [ "$2" = "$3" ] || fail "$1: expected '$2', got '$3'"
}
assert_contains() { grep -qF -- "$2" "$1" || fail "$1 does not contain '$2'"; }

helm() { command helm "$@" --plain-http; }
verify() { cosign verify --key "${2:-cosign.pub}" --insecure-ignore-tlog "$1"; }
verify_checksums() {
  cosign verify-blob --key cosign.pub --insecure-ignore-tlog \
    --bundle SHA256SUMS.sigstore.json SHA256SUMS
}

start_registry() {
  ip link set lo up
  echo "{version: 0.1, storage: {filesystem: {rootdirectory: $tmp_dir/registry}}, http: {addr: '${REGISTRY%/*}'}}" >registry.yaml
  docker-registry serve registry.yaml >registry.log 2>&1 &
  server=$!
  trap 'kill $server; wait; rm -rf "$tmp_dir"' EXIT
  wait_until 30 curl --fail "http://${REGISTRY%/*}/v2/"
}

test_checksums() (
  step 'checksums and their signature'
  cp -rs "$release" files
  cd files
  # If the release is already signed, don't overwrite its signature through the symlinks.
  rm -f cosign.pub SHA256SUMS.sigstore.json
  "$root/deploy/packages/sign.sh" "$PWD"
  run_doc_blocks "$root/docs/tasks/releases.md" test-release verify-blob
  assert_equal 'files without a checksum' 'SHA256SUMS SHA256SUMS.sigstore.json cosign.pub' \
    "$(find . ! -type d -printf '%P\n' | grep -vxFf <(cut -c 67- SHA256SUMS) | LC_ALL=C sort |
      xargs)"
  rm "tiercel-$version.tgz"
  echo changed >"tiercel-$version.tgz"
  expect_failure 'did NOT match' "$root/deploy/packages/sign.sh" "$PWD"
  expect_failure 'did NOT match' "$root/deploy/packages/publish.sh" --plain-http "$REGISTRY" "$PWD"
  sed -i "s/.* tiercel-$version.tgz/$(sha256sum "tiercel-$version.tgz")/" SHA256SUMS
  expect_failure 'invalid signature' verify_checksums
)

test_registry() {
  step 'signatures in the registry'
  local repository
  "$root/deploy/packages/publish.sh" --plain-http "$REGISTRY" | tee published
  run_doc_blocks "$root/docs/tasks/releases.md" test-release 'cosign verify --key'
  cosign generate-key-pair --output-key-prefix other 2>/dev/null
  for repository in tiercel-agent tiercel-aggregator charts/tiercel; do
    expect_failure 'no matching|accepted signatures do not match' verify \
      "$REGISTRY/$repository:$version" other.pub
  done

  step 'the chart references the signed images'
  cmp tiercel@*.tgz "$release/tiercel-$version.tgz"
  assert_equal 'chart images' "$(grep -v /charts/ published)" \
    "$(helm template "oci://$REGISTRY/charts/tiercel" --version "$version" \
      --set images.registry=$REGISTRY |
      sed -n 's/^[ -]*image: //p' | tr -d '"' | sort -u)"
}

# check_binaries DIRECTORY NAME ARCHITECTURE BINARY...
# Checks an unpacked image or archive. Both bundle their own libraries.
check_binaries() {
  local directory=$1 licenses=$1/usr/share/licenses/$2 architecture=$3 binary
  assert_equal "binaries in $directory" "${*:4}" \
    "$(find "$directory/usr/bin" -type f -printf '%f\n' | LC_ALL=C sort | xargs)"
  assert_equal "ELF machine type in $directory" "${elf_machines[$architecture]}" \
    "$(find "$directory" -type f -executable -exec readelf --file-header {} + |
      sed -n 's/^ *Machine: *//p' | sort -u)"
  cp "$(command -v "qemu-${machines[$architecture]}-static")" "$directory/qemu"
  for binary in "${@:4}"; do chroot "$directory" /qemu "/usr/bin/$binary" --version; done

  cmp "$root/LICENSE" "$licenses/LICENSE"
  assert_contains "$licenses/crates.txt" '===== ring '
  assert_contains "$licenses/crates.txt" 'Tokio Contributors'
  assert_contains "$licenses/libc6/copyright" 'GNU C Library'
  assert_contains "$licenses/libgcc-s1/copyright" 'GCC RUNTIME LIBRARY EXCEPTION'
  assert_contains "$licenses/common-licenses/LGPL-2.1" 'GNU LESSER GENERAL PUBLIC LICENSE'
  case $2 in
    tiercel-agent) diff -r "$root/ebpf/LICENSES" "$licenses/ebpf" ;;
    tiercel-aggregator)
      assert_contains "$licenses/web.txt" 'Jason Miller' # The author of Preact.
      assert_contains "$licenses/web.txt" 'SIL OPEN FONT LICENSE'
      ;;
  esac
}

# check_sbom FILE BINARY...
check_sbom() {
  local binary package
  jq -r '.packages[] | "\(.externalRefs[]? | select(.referenceType == "purl") | .referenceLocator | sub("@.*"; "")) \(.sourceInfo // "" | sub(".* "; ""))"' \
    "$1" >"${1##*/}.txt"
  for binary in "${@:2}"; do
    for package in tiercel-cli clap; do
      assert_contains "${1##*/}.txt" "pkg:cargo/$package /usr/bin/$binary"
    done
  done
  for package in libc6 busybox-static; do
    assert_contains "${1##*/}.txt" "pkg:deb/debian/$package "
  done
}

# shellcheck disable=SC2086 # word splitting is intended
test_image() { # test_image NAME ARCHITECTURE
  step "$1 image for $2"
  local image=$REGISTRY/$1:$version directory=$1-$2-image
  assert_equal platforms 'linux/amd64 linux/arm64' \
    "$(skopeo inspect --tls-verify=false --raw "docker://$image" |
      jq -r '[.manifests[].platform | "\(.os)/\(.architecture)"] | join(" ")')"
  skopeo --override-arch "$2" copy --quiet --src-tls-verify=false "docker://$image" \
    "dir:$directory.layers"
  assert_equal labels "$2 $1 $version Apache-2.0 true" "$(skopeo inspect "dir:$directory.layers" |
    jq -r '[.Architecture, (.Labels
    | with_entries(.key |= ltrimstr("org.opencontainers.image.")) | .title, .version, .licenses, (.revision | test("^[0-9a-f]{40}")))] | join(" ")')"
  mkdir "$directory"
  jq -r '.layers[].digest[7:]' "$directory.layers/manifest.json" |
    xargs -I{} tar -C "$directory" -xf "$directory.layers/{}"
  check_binaries "$directory" "$1" "$2" ${image_binaries[$1]}
  chroot "$directory" /qemu /bin/sh -c 'exit 0'
  assert_contains "$directory/usr/share/licenses/$1/busybox-static/copyright" 'Erik Andersen'
  assert_contains "$directory/usr/share/licenses/$1/common-licenses/GPL-2" 'GNU GENERAL PUBLIC LICENSE'
  if [ "$1" = tiercel-agent ] && [ -n "${RULES:-}" ]; then
    assert_equal rules "$(cd "$root" && cd "$RULES" && sha256sum -- *.yaml)" \
      "$(cd "$directory/usr/share/tiercel/rules" && sha256sum -- *)"
  else
    [ ! -e "$directory/usr/share/tiercel/rules" ] ||
      fail "$1 contains rules; if that is intended, set RULES"
  fi

  SYFT_REGISTRY_INSECURE_USE_HTTP=true syft scan --quiet --platform "linux/$2" "registry:$image" \
    --output spdx-json=scanned.json
  check_sbom scanned.json ${image_binaries[$1]}
  check_sbom "$release/$1-$version-$2.spdx.json" ${image_binaries[$1]}
  rm -r "$directory" "$directory.layers"
}

# shellcheck disable=SC2086 # word splitting is intended
test_package() { # test_package NAME ARCHITECTURE
  step "$1 deb, rpm and archive for $2"
  local deb=$release/$1_${version}_$2.deb rpm=$release/$1-$version-1.${machines[$2]}.rpm
  assert_equal architectures "$2 ${machines[$2]}" \
    "$(dpkg-deb --field "$deb" Architecture) $(rpm --query --queryformat '%{ARCH}' --package "$rpm")"
  mkdir rpm archive
  dpkg-deb --extract "$deb" deb
  rpm2archive - <"$rpm" | tar -C rpm -xz
  diff -r deb rpm
  assert_equal "ELF machine type in $deb" "${elf_machines[$2]}" \
    "$(readelf --file-header deb/usr/bin/* | sed -n 's/^ *Machine: *//p' | sort -u)"
  tar -C archive -xzf "$release/$1-$version-linux-$2.tar.gz"
  assert_equal 'files missing from the archive' '' \
    "$(diff -rq deb archive | grep '^Only in deb' || true)"
  check_binaries archive "$1" "$2" ${package_binaries[$1]}
  rm -r deb rpm archive
}

# Installs, upgrades and removes a package in a chroot where the systemd commands are stubs that
# record their arguments.
test_maintainer_scripts() { # test_maintainer_scripts deb|rpm NAME
  step "$2 $1 maintainer scripts"
  local host=$tmp_dir/host architecture command install remove sysusers_call=
  architecture=$(dpkg --print-architecture)
  mkdir -p "$host"/{bin,run/systemd/system,var/lib/dpkg}
  cp "$(find "$root/.tools/system/$architecture" -type f -path '*/bin/busybox')" "$host/bin/sh"
  for command in systemctl systemd-sysusers; do
    printf '#!/bin/sh\necho "%s $*" >>/calls\n' $command | install /dev/stdin "$host/bin/$command"
  done
  if [ "$1" = deb ]; then
    install=(dpkg --root "$host" --log /dev/null --force-depends
      --install "$release/$2_${version}_$architecture.deb")
    remove=(dpkg --root "$host" --log /dev/null --remove "$2")
  else
    install=(rpm --root "$host" --nodeps --upgrade
      --replacepkgs "$release/$2-$version-1.${machines[$architecture]}.rpm")
    remove=(rpm --root "$host" --erase "$2")
  fi
  record_calls() {
    "$@" >log 2>&1 || {
      cat log >&2
      echo failed
    }
    uniq "$host/calls" | paste -sd ';'
    rm "$host/calls"
  }
  [ "$2" != tiercel-aggregator ] || sysusers_call="systemd-sysusers $2.conf;"

  assert_equal installation \
    "${sysusers_call}systemctl daemon-reload;systemctl try-restart $2.service" \
    "$(record_calls "${install[@]}")"
  [[ "$(record_calls "${install[@]}")" = *"try-restart $2.service" ]] ||
    fail 'the upgrade did not end with a restart'
  # Delete the executable to simulate the agent write-protecting it. This works because the
  # maintainer scripts check only whether the file is writable.
  rm "$host/usr/bin/$2"
  [[ "$(record_calls "${install[@]}")" = *"systemctl stop $2.service;"*"systemctl start $2.service" ]] ||
    fail 'the upgrade did not stop and start a service whose executable is write-protected'
  assert_equal removal "systemctl disable --now $2.service;systemctl daemon-reload" \
    "$(record_calls "${remove[@]}")"
  assert_equal 'leftover files' '' "$(find "$host" -path "$host/usr/*tiercel*")"
  rm -r "$host"
}

test_tampering() {
  step 'tampered images and charts are rejected'
  local name
  for name in tiercel-agent tiercel-aggregator; do
    skopeo inspect --tls-verify=false --raw "docker://$REGISTRY/$name:$version" |
      jq '.manifests |= reverse' |
      curl --fail --silent --show-error --request PUT \
        --header 'Content-Type: application/vnd.oci.image.index.v1+json' --data-binary @- \
        "http://${REGISTRY/\//\/v2\/}/$name/manifests/$version"
    expect_failure 'no signatures found' verify "$REGISTRY/$name:$version"
  done
  mkdir changed
  (cd "$root" && pack_chart "$tmp_dir/changed" 'registry: attacker.example.org')
  helm push changed/*.tgz "oci://$REGISTRY/charts" >/dev/null 2>&1
  expect_failure 'no signatures found' verify "$REGISTRY/charts/tiercel:$version"
}

[ -e "$release/SHA256SUMS" ] || fail "no release; run 'make release'"
tmp_dir=$(mktemp -d)
cd "$tmp_dir"
# Use a fresh HOME to avoid existing registry credentials and cosign caches.
export HOME=$tmp_dir COSIGN_KEY=$tmp_dir/cosign.key COSIGN_PASSWORD=
start_registry
cosign generate-key-pair 2>/dev/null
test_checksums
test_registry
for architecture in amd64 arm64; do
  for name in tiercel-agent tiercel-aggregator; do test_image $name $architecture; done
  for name in tiercel-agent tiercel-aggregator tiercelctl; do test_package $name $architecture; done
done
for format in deb rpm; do
  for name in tiercel-agent tiercel-aggregator; do test_maintainer_scripts $format $name; done
done
test_tampering
step passed
