#!/usr/bin/env bash
# Creates packages, archives, container images and the chart for one architecture.
#
#   build.sh [deb|rpm|images|agent-deb]
#
# `deb` includes the archives. `agent-deb` creates only the deb of the agent, and needs no other
# program. `dev/setup.sh packages` installs what this needs.
#
#   TIERCEL_ARCH         amd64 or arm64; default: that of this machine
#   TIERCEL_BIN_DIR      the programs; default: the results of compile.sh
#   TIERCEL_PACKAGE_DIR  the results; default: target/packages
#   RULES                a directory whose *.yaml go to /usr/share/tiercel/rules in the image
#                        of the agent
#   SOURCE_URL           the address of the repository, for a label of the images
set -euo pipefail
umask 022
cd "$(dirname "$0")/../.."
source deploy/packages/common.sh

readonly formats=${1:-deb rpm images} out=${TIERCEL_PACKAGE_DIR:-target/packages}
readonly architecture=${TIERCEL_ARCH:-$(dpkg --print-architecture)}
machine=$(machine_of "$architecture")
readonly machine programs=${TIERCEL_BIN_DIR:-target/$machine-unknown-linux-gnu/release}
readonly system=.tools/system/$architecture work=$out/work

declare -rA descriptions=(
  ['tiercel-agent']='runtime security monitoring of this host'
  ['tiercel-aggregator']='stores alerts of Tiercel agents and sends notifications'
  ['tiercelctl']='command-line tools for Tiercel clusters and their certificates'
)

# run PROGRAM ARGUMENT...: also for another architecture
run() {
  if [ "$machine" = "$(uname -m)" ]; then
    "$programs/$1" "${@:2}"
  else
    "qemu-$machine-static" -L "$system" "$programs/$1" "${@:2}"
  fi
}

# add_programs DIRECTORY NAME PROGRAM...: without symbols, also if they are from a build for a
# profiler
add_programs() {
  local root=$1 name=$2 program
  for program in "${@:3}"; do
    install -D --strip --strip-program="$machine-linux-gnu-strip" "$programs/$program" \
      "$root/usr/bin/$program"
  done
  install -D -m 644 LICENSE "$root/usr/share/doc/$name/copyright"
  deploy/packages/licenses.sh "$root/usr/share/licenses/$name" "$machine-unknown-linux-gnu" "${@:3}"
}

# add_system_licenses DIRECTORY NAME PACKAGE...: the copyright files of the distribution, and the
# texts that they refer to
add_system_licenses() {
  local licenses=$1/usr/share/licenses/$2 package
  for package in "${@:3}"; do
    install -D -m 644 "$system/usr/share/doc/$package/copyright" "$licenses/$package/copyright"
    # It names the version and the source package.
    install -m 644 "$system/var/lib/dpkg/status.d/$package" "$licenses/$package/package"
  done
  cp -r "$system/usr/share/common-licenses" "$licenses/"
}

# add_libraries DIRECTORY NAME: lets the programs run where there is no glibc. Unlike static
# linking, this is safe on hosts that resolve names with modules of their own C library.
add_libraries() {
  local root=$1 directory=/usr/lib/$2 library program loader
  for program in "$root"/usr/bin/*; do
    loader=$(basename "$(patchelf --print-interpreter "$program")")
    for library in "$loader" $(patchelf --print-needed "$program"); do
      install -D "$(find "$system" -type f -name "$library")" "$root$directory/$library"
    done
    patchelf --set-interpreter "$directory/$loader" --force-rpath \
      --set-rpath "$directory" "$program"
  done
  add_system_licenses "$root" "$2" libc6 libgcc-s1
}

# add_help DIRECTORY PROGRAM...: manual pages and completion
add_help() {
  local pages=$1/usr/share/man/man1 completions=$1/usr/share/bash-completion/completions program
  mkdir -p "$pages" "$completions"
  for program in "${@:2}"; do
    run "$program" man "$pages"
    run "$program" completion bash >"$completions/$program"
  done
  gzip -9n "$pages"/*
}

has_unit() { [ -e "deploy/systemd/$1.service" ]; }

# script NAME postinst|prerm|postrm: prints a maintainer script. package.spec includes it, where `%`
# would begin a macro.
script() { sed "s/@UNIT@/$1/g" "deploy/packages/$2"; }

# deb DIRECTORY NAME
deb() {
  local root=$1 name=$2 depends file
  depends="libc6 (>= $(needed_glibc "$root"/usr/bin/*)), libgcc-s1"
  mkdir "$root/DEBIAN"
  if has_unit "$name"; then
    depends+=", systemd"
    for file in postinst prerm postrm; do
      script "$name" $file | install /dev/stdin "$root/DEBIAN/$file"
    done
  fi
  cat >"$root/DEBIAN/control" <<END
Package: $name
Version: $version
Architecture: $architecture
Maintainer: The Tiercel authors <tiercel@example.org>
Section: admin
Priority: optional
Depends: $depends
Recommends: ca-certificates, tzdata
Installed-Size: $(du -ks "$root/usr" | cut -f1)
Description: ${descriptions[$name]}
END
  # On Ubuntu the default is zstd, which the dpkg of Debian 11 cannot read.
  dpkg-deb -Zxz --root-owner-group --build "$root" "$out/${name}_${version}_$architecture.deb"
  rm -r "$root/DEBIAN"
}

# rpm DIRECTORY NAME
rpm() {
  local root=$1 name=$2 file options=()
  if has_unit "$name"; then
    options=(--with unit)
    for file in postinst prerm postrm; do script "$name" $file >"$work/$file"; done
  fi
  rpmbuild -bb --quiet --target "$machine-linux" "${options[@]}" \
    --define "_topdir $(realpath "$work")" \
    --define "_rpmdir $(realpath "$out")" --define "tiercel_root $(realpath "$root")" \
    --define "tiercel_name $name" \
    --define "tiercel_version $version" --define "tiercel_summary ${descriptions[$name]}" \
    deploy/packages/package.spec >/dev/null
}

# package NAME PROGRAM...: puts the same files into a deb, an rpm, and an archive for other
# distributions
package() {
  local name=$1 root=$work/$1
  add_programs "$root" "$@"
  add_help "$root" "${@:2}"
  if has_unit "$name"; then
    install -D -m 644 -t "$root/usr/lib/systemd/system" "deploy/systemd/$name.service"
    install -D -m 644 -t "$root/usr/share/doc/$name/examples" deploy/config/"${name#tiercel-}".*
  fi
  if [ "$name" = tiercel-agent ]; then
    install -D -m 644 -t "$root/usr/share/tiercel" deploy/systemd/response.conf
  fi
  if [ "$name" = tiercel-aggregator ]; then
    install -D -m 644 deploy/packages/sysusers.conf "$root/usr/lib/sysusers.d/$name.conf"
  fi
  mkdir -p "$root/etc/tiercel"

  if [[ $formats = *rpm* ]]; then rpm "$root" "$name"; fi
  if [[ $formats = *deb* ]]; then deb "$root" "$name"; fi
  if [[ $formats = deb* ]]; then
    add_libraries "$root" "$name"
    tar -C "$root" --owner=0 --group=0 -czf "$out/$name-$version-linux-$architecture.tar.gz" etc usr
  fi
}

# image NAME PROGRAM...: puts the programs with their libraries into an image
image() {
  local name=$1 root=$work/$1-image tag=localhost/$1:$version \
    packages=(busybox-static ca-certificates) package
  add_programs "$root" "$@"
  add_libraries "$root" "$name"
  mkdir -p "$root"/{run,tmp,etc/ssl/certs,var/lib/tiercel/aggregator}
  # `outputs.program` and `kubectl exec` need a shell, receivers need CA certificates.
  install -D "$(find "$system" -type f -path '*/bin/busybox')" "$root/bin/busybox"
  ln -s busybox "$root/bin/sh"
  awk 1 "$system"/usr/share/ca-certificates/mozilla/*.crt >"$root/etc/ssl/certs/ca-certificates.crt"
  if [ "$name" = tiercel-aggregator ]; then
    # For `time_intervals[].location`.
    packages+=(tzdata)
    cp -a "$system/usr/share/zoneinfo" "$root/usr/share/"
    rm -rf "$root"/usr/share/zoneinfo/{right,posix}
  elif [ -n "${RULES:-}" ]; then
    install -D -m 644 -t "$root/usr/share/tiercel/rules" "$RULES"/*.yaml
  fi
  add_system_licenses "$root" "$name" "${packages[@]}"
  # From these files, scanners learn which versions of which distribution the image contains.
  install -m 644 "$system/usr/lib/os-release" "$root/etc/"
  for package in libc6 libgcc-s1 "${packages[@]}"; do
    install -D -m 644 -t "$root/var/lib/dpkg/status.d" "$system/var/lib/dpkg/status.d/$package"
  done

  local label=--label=org.opencontainers.image
  buildah build --quiet --platform "linux/$architecture" --target "$name" \
    --file deploy/packages/Dockerfile --tag "$tag" \
    "$label.title=$name" "$label.description=${descriptions[$name]}" "$label.version=$version" \
    "$label.licenses=Apache-2.0" \
    "$label.revision=$(git describe --always --dirty --abbrev=40 --exclude='*' || true)" \
    "$label.created=$(date -u +%FT%TZ)" \
    ${SOURCE_URL:+"$label.source=$SOURCE_URL"} "$root"
  buildah push --quiet "$tag" "docker-archive:$root.tar:$tag"
  buildah rmi "$tag" >/dev/null
  gzip <"$root.tar" >"$out/$name-$version-image.tar.gz"
}

[[ ${1:-deb} =~ ^(deb|rpm|images|agent-deb)$ ]] ||
  fail "unknown format '$1': expected deb, rpm, images or agent-deb"
[ "$formats" = agent-deb ] || [ -d "$system" ] ||
  fail "$system is missing: run dev/setup.sh packages"
[ -z "${RULES:-}" ] || compgen -G "$RULES/*.yaml" >/dev/null || fail "RULES: no *.yaml in $RULES"
rm -rf "$work"
mkdir -p "$work"
trap 'rm -rf "$work"' EXIT
if [ "$formats" = agent-deb ]; then
  package tiercel-agent tiercel-agent
  exit
fi
if [ "$formats" != images ]; then
  package tiercel-agent tiercel-agent
  package tiercel-aggregator tiercel-aggregator
  package tiercelctl tiercelctl tiercel-certs
fi
if [[ $formats = *images ]]; then
  image tiercel-agent tiercel-agent tiercelctl
  image tiercel-aggregator tiercel-aggregator tiercelctl tiercel-certs
fi
rm -r "$work"
pack_chart "$out" "architectures: [$architecture]"
cp -r deploy/compose "$out/"
(cd "$out" && sha256sum tiercel* compose/* >SHA256SUMS)
ls -lh "$out"
