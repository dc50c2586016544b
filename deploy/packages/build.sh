#!/usr/bin/env bash
# Builds the packages, tarballs, container images and Helm chart for one architecture.
#
#   build.sh [deb|rpm|images|agent-deb]
#
# `deb` also builds the tarballs. `agent-deb` builds only the agent's deb and doesn't need the other
# binaries. Run `dev/setup.sh packages` to install the prerequisites.
#
#   TIERCEL_ARCH         amd64 or arm64 (default: the host architecture)
#   TIERCEL_BIN_DIR      directory containing the binaries (default: compile.sh's output)
#   TIERCEL_PACKAGE_DIR  output directory (default: target/packages)
#   RULES                directory of *.yaml files to copy to /usr/share/tiercel/rules in the
#                        agent image
#   SOURCE_URL           repository URL for the image source label
set -euo pipefail
umask 022
cd "$(dirname "$0")/../.."
source deploy/packages/common.sh

readonly formats=${1:-deb rpm images} out=${TIERCEL_PACKAGE_DIR:-target/packages}
readonly architecture=${TIERCEL_ARCH:-$(dpkg --print-architecture)}
machine=$(machine_name "$architecture")
readonly machine bin_dir=${TIERCEL_BIN_DIR:-target/$machine-unknown-linux-gnu/release}
readonly system=.tools/system/$architecture work=$out/work

declare -rA descriptions=(
  ['tiercel-agent']='runtime security monitoring agent'
  ['tiercel-aggregator']='stores alerts from Tiercel agents and sends notifications'
  ['tiercelctl']='command-line tools for Tiercel clusters and their certificates'
)

# run_binary BINARY ARGUMENT...: runs a binary, under QEMU if it was cross-compiled
run_binary() {
  if [ "$machine" = "$(uname -m)" ]; then
    "$bin_dir/$1" "${@:2}"
  else
    "qemu-$machine-static" -L "$system" "$bin_dir/$1" "${@:2}"
  fi
}

# add_binaries DIRECTORY NAME BINARY...: installs the binaries and their licenses. Always strips
# symbols, in case the binaries come from a profiling build.
add_binaries() {
  local root=$1 name=$2 binary
  for binary in "${@:3}"; do
    install -D --strip --strip-program="$machine-linux-gnu-strip" "$bin_dir/$binary" \
      "$root/usr/bin/$binary"
  done
  install -D -m 644 LICENSE "$root/usr/share/doc/$name/copyright"
  deploy/packages/licenses.sh "$root/usr/share/licenses/$name" "$machine-unknown-linux-gnu" "${@:3}"
}

# add_system_licenses DIRECTORY NAME PACKAGE...: installs the distribution's copyright files and the
# license texts they refer to
add_system_licenses() {
  local licenses=$1/usr/share/licenses/$2 package
  for package in "${@:3}"; do
    install -D -m 644 "$system/usr/share/doc/$package/copyright" "$licenses/$package/copyright"
    # The status file records the version and source package.
    install -m 644 "$system/var/lib/dpkg/status.d/$package" "$licenses/$package/package"
  done
  cp -r "$system/usr/share/common-licenses" "$licenses/"
}

# add_libraries DIRECTORY NAME: bundles glibc and libgcc so that the binaries don't depend on the
# host's copies. Unlike static linking, this is safe on hosts that resolve names with their own NSS
# modules.
add_libraries() {
  local root=$1 directory=/usr/lib/$2 library binary loader
  for binary in "$root"/usr/bin/*; do
    loader=$(basename "$(patchelf --print-interpreter "$binary")")
    for library in "$loader" $(patchelf --print-needed "$binary"); do
      install -D "$(find "$system" -type f -name "$library")" "$root$directory/$library"
    done
    patchelf --set-interpreter "$directory/$loader" --force-rpath \
      --set-rpath "$directory" "$binary"
  done
  add_system_licenses "$root" "$2" libc6 libgcc-s1
}

# add_help DIRECTORY BINARY...: generates man pages and shell completions
add_help() {
  local pages=$1/usr/share/man/man1 completions=$1/usr/share/bash-completion/completions binary
  mkdir -p "$pages" "$completions"
  for binary in "${@:2}"; do
    run_binary "$binary" man "$pages"
    run_binary "$binary" completion bash >"$completions/$binary"
  done
  gzip -9n "$pages"/*
}

has_unit() { [ -e "deploy/systemd/$1.service" ]; }

# render_script NAME postinst|prerm|postrm: prints a maintainer script. package.spec includes
# these scripts, so a `%` in them would start an RPM macro.
render_script() { sed "s/@UNIT@/$1/g" "deploy/packages/$2"; }

# build_deb DIRECTORY NAME
build_deb() {
  local root=$1 name=$2 depends file
  depends="libc6 (>= $(required_glibc "$root"/usr/bin/*)), libgcc-s1"
  mkdir "$root/DEBIAN"
  if has_unit "$name"; then
    depends+=", systemd"
    for file in postinst prerm postrm; do
      render_script "$name" $file | install /dev/stdin "$root/DEBIAN/$file"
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
  # Ubuntu defaults to zstd, which dpkg on Debian 11 can't read.
  dpkg-deb -Zxz --root-owner-group --build "$root" "$out/${name}_${version}_$architecture.deb"
  rm -r "$root/DEBIAN"
}

# build_rpm DIRECTORY NAME
build_rpm() {
  local root=$1 name=$2 file options=()
  if has_unit "$name"; then
    options=(--with unit)
    for file in postinst prerm postrm; do render_script "$name" $file >"$work/$file"; done
  fi
  rpmbuild -bb --quiet --target "$machine-linux" "${options[@]}" \
    --define "_topdir $(realpath "$work")" \
    --define "_rpmdir $(realpath "$out")" --define "tiercel_root $(realpath "$root")" \
    --define "tiercel_name $name" \
    --define "tiercel_version $version" --define "tiercel_summary ${descriptions[$name]}" \
    deploy/packages/package.spec >/dev/null
}

# build_package NAME BINARY...: packages the same files in each selected format (deb, RPM or
# tarball)
build_package() {
  local name=$1 root=$work/$1
  add_binaries "$root" "$@"
  add_help "$root" "${@:2}"
  if has_unit "$name"; then
    install -D -m 644 -t "$root/usr/lib/systemd/system" "deploy/systemd/$name.service"
    install -D -m 644 -t "$root/usr/share/doc/$name/examples" deploy/config/"${name#tiercel-}".*
  fi
  if [ "$name" = tiercel-aggregator ]; then
    install -m 644 -t "$root/usr/share/doc/$name/examples" deploy/config/shared.*
  fi
  if [ "$name" = tiercel-agent ]; then
    install -D -m 644 -t "$root/usr/share/tiercel" deploy/systemd/response.conf
  fi
  if [ "$name" = tiercel-aggregator ]; then
    install -D -m 644 deploy/packages/sysusers.conf "$root/usr/lib/sysusers.d/$name.conf"
    install -D -m 644 -t "$root/usr/share/$name/prometheus" deploy/prometheus/tiercel-rules.yaml
    install -D -m 644 -t "$root/usr/share/$name/grafana" deploy/helm/tiercel/dashboards/*.json
  fi
  mkdir -p "$root/etc/tiercel"

  if [[ $formats = *rpm* ]]; then build_rpm "$root" "$name"; fi
  if [[ $formats = *deb* ]]; then build_deb "$root" "$name"; fi
  if [[ $formats = deb* ]]; then
    add_libraries "$root" "$name"
    tar -C "$root" --owner=0 --group=0 -czf "$out/$name-$version-linux-$architecture.tar.gz" etc usr
  fi
}

# build_image NAME BINARY...: builds a container image with the binaries and their libraries
build_image() {
  local name=$1 root=$work/$1-image tag=localhost/$1:$version \
    packages=(busybox-static ca-certificates) package
  add_binaries "$root" "$@"
  add_libraries "$root" "$name"
  mkdir -p "$root"/{run,tmp,etc/ssl/certs,var/lib/tiercel/aggregator}
  # `outputs.program` and `kubectl exec` need a shell, and receivers need CA certificates.
  install -D "$(find "$system" -type f -path '*/bin/busybox')" "$root/bin/busybox"
  ln -s busybox "$root/bin/sh"
  awk 1 "$system"/usr/share/ca-certificates/mozilla/*.crt >"$root/etc/ssl/certs/ca-certificates.crt"
  if [ "$name" = tiercel-aggregator ]; then
    # `time_intervals[].location` needs the time zone database.
    packages+=(tzdata)
    cp -a "$system/usr/share/zoneinfo" "$root/usr/share/"
    rm -rf "$root"/usr/share/zoneinfo/{right,posix}
  elif [ -n "${RULES:-}" ]; then
    install -D -m 644 -t "$root/usr/share/tiercel/rules" "$RULES"/*.yaml
  fi
  add_system_licenses "$root" "$name" "${packages[@]}"
  # Vulnerability scanners use these files to identify the distribution and package versions.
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
  fail "$system is missing; run dev/setup.sh packages"
[ -z "${RULES:-}" ] || compgen -G "$RULES/*.yaml" >/dev/null ||
  fail "RULES: no *.yaml files in $RULES"
rm -rf "$work"
mkdir -p "$work"
trap 'rm -rf "$work"' EXIT
if [ "$formats" = agent-deb ]; then
  build_package tiercel-agent tiercel-agent
  exit
fi
if [ "$formats" != images ]; then
  build_package tiercel-agent tiercel-agent
  build_package tiercel-aggregator tiercel-aggregator
  build_package tiercelctl tiercelctl tiercel-certs
fi
if [[ $formats = *images ]]; then
  build_image tiercel-agent tiercel-agent tiercelctl
  build_image tiercel-aggregator tiercel-aggregator tiercelctl tiercel-certs
fi
rm -r "$work"
pack_chart "$out" "architectures: [$architecture]"
cp -r deploy/compose "$out/"
(cd "$out" && sha256sum tiercel* compose/* >SHA256SUMS)
ls -lh "$out"
