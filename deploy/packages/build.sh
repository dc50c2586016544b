#!/usr/bin/env bash
# Creates Debian packages, archives, container images and the chart from the programs in target/release: build.sh [deb|images].
# The results are in target/packages.
set -euo pipefail
cd "$(dirname "$0")/../.."

readonly programs=${TIERCEL_BIN_DIR:-target/release} out=target/packages
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1)
architecture=$(dpkg --print-architecture)
readonly version architecture

# add_programs DIRECTORY PROGRAM...: without symbols, also if they are from a build for a profiler
add_programs() {
  local root=$1 program
  for program in "${@:2}"; do
    install -D "$programs/$program" "$root/usr/bin/$program"
    strip "$root/usr/bin/$program"
  done
}

# add_libraries DIRECTORY NAME: makes the programs independent of the distribution. Unlike static linking, this is safe on
# hosts that resolve names with modules of their own C library.
add_libraries() {
  local root=$1 directory=/usr/lib/$2 library program loader
  for library in $(ldd "$root"/usr/bin/* | grep -o '/[^ ]*\.so[^ ]*' | sort -u); do
    install -D "$library" "$root$directory/${library##*/}"
  done
  for program in "$root"/usr/bin/*; do
    loader=$(patchelf --print-interpreter "$program")
    patchelf --set-interpreter "$directory/${loader##*/}" --force-rpath --set-rpath "$directory" "$program"
  done
  install -D -m 644 /usr/share/doc/libc6/copyright "$root/usr/share/doc/$2/copyright-libc"
}

# add_help DIRECTORY PROGRAM...: manual pages and completion
add_help() {
  local pages=$1/usr/share/man/man1 completions=$1/usr/share/bash-completion/completions program
  mkdir -p "$pages" "$completions"
  for program in "${@:2}"; do
    "$programs/$program" man "$pages"
    "$programs/$program" completion bash >"$completions/$program"
  done
  gzip -9n "$pages"/*
}

# package NAME DESCRIPTION PROGRAM...: creates a Debian package, and an archive for other distributions
package() {
  local name=$1 description=$2 root=$out/root/$1 unit=deploy/systemd/$1.service depends example script
  add_programs "$root" "${@:3}"
  add_help "$root" "${@:3}"
  depends=$(objdump -T "$root"/usr/bin/* | grep -o 'GLIBC_[0-9.]*' | sort -Vu | tail -n 1)
  depends="libc6 (>= ${depends#GLIBC_}), libgcc-s1"
  install -D -m 644 LICENSE "$root/usr/share/doc/$name/copyright"
  if [ -e "$unit" ]; then
    depends+=", systemd"
    install -D -m 644 "$unit" "$root/usr/lib/systemd/system/$name.service"
    for example in deploy/config/"${name#tiercel-}".*; do
      install -D -m 644 "$example" "$root/usr/share/doc/$name/examples/${example##*/}"
    done
  fi
  if [ "$name" = tiercel-aggregator ]; then
    install -D -m 644 deploy/packages/sysusers.conf "$root/usr/lib/sysusers.d/$name.conf"
  fi
  mkdir -p "$root/etc/tiercel"

  mkdir "$root/DEBIAN"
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
Description: $description
END
  if [ -e "$unit" ]; then
    for script in postinst prerm postrm; do
      sed "s/@UNIT@/$name/g" "deploy/packages/$script" >"$root/DEBIAN/$script"
      chmod 755 "$root/DEBIAN/$script"
    done
  fi
  dpkg-deb --root-owner-group --build "$root" "$out/${name}_${version}_$architecture.deb"

  add_libraries "$root" "$name"
  tar -C "$root" --owner=0 --group=0 -czf "$out/$name-$version-linux-$architecture.tar.gz" etc usr
}

# image NAME PROGRAM...: puts the programs with their libraries into an image
image() {
  local name=$1 root=$out/image tag=localhost/$1:$version
  rm -rf "$root"
  add_programs "$root" "${@:2}"
  add_libraries "$root" "$name"
  mkdir -p "$root"/{run,tmp,var/lib/tiercel/aggregator}
  # `outputs.program` and `kubectl exec` need a shell, receivers need CA certificates.
  install -D "$(command -v busybox)" "$root/bin/busybox"
  ln -s busybox "$root/bin/sh"
  install -D -m 644 /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/ca-certificates.crt"
  if [ "$name" = tiercel-aggregator ]; then
    # For `time_intervals[].location`.
    mkdir -p "$root/usr/share"
    cp -a /usr/share/zoneinfo "$root/usr/share/"
    rm -rf "$root"/usr/share/zoneinfo/{right,posix}
  fi
  buildah build --quiet --target "$name" --file deploy/packages/Dockerfile --tag "$tag" "$root"
  buildah push --quiet "$tag" "docker-archive:$out/image.tar:$tag"
  buildah rmi "$tag" >/dev/null
  gzip <"$out/image.tar" >"$out/$name-$version-image.tar.gz"
  rm "$out/image.tar"
}

rm -rf "$out"/{root,image.tar}
mkdir -p "$out"
if [ "${1:-deb}" = deb ]; then
  package tiercel-agent 'runtime security monitoring of this host' tiercel-agent
  package tiercel-aggregator 'stores alerts of Tiercel agents and sends notifications' tiercel-aggregator
  package tiercelctl 'command-line tools for Tiercel clusters and their certificates' tiercelctl tiercel-certs
fi
if [ "${1:-images}" = images ]; then
  image tiercel-agent tiercel-agent
  image tiercel-aggregator tiercel-aggregator tiercelctl tiercel-certs
fi
rm -rf "$out"/{root,image}
tar -C deploy/helm --owner=0 --group=0 -czf "$out/tiercel-$version.tgz" tiercel
cp -r deploy/compose "$out/"
(cd "$out" && sha256sum tiercel* compose/* >SHA256SUMS)
ls -lh "$out"
