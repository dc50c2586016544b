# Downloads Debian kernels and root filesystems to $cache. Sourced by test.sh.

readonly mirror=http://deb.debian.org
readonly keyring=/usr/share/keyrings/debian-archive-keyring.gpg

# Most scenarios need only these packages, which work without their maintainer scripts.
readonly small_packages=base-files,bash,busybox-static,coreutils,dash,diffutils,grep,jq,libgcc-s1,mount,runc,sed,util-linux
# The `rust-tests` scenario needs these packages.
readonly full_packages=busybox-static,curl,python3,gcc,libc6-dev,runc,jq,iproute2,procps,netbase,netcat-openbsd,ncat,socat,libnss-extrausers

# Runs an apt command with private package lists, leaving the system's lists untouched.
with_private_lists() { APT_CONFIG=$cache/apt/config "$@"; }

# Updates the package lists if they are more than 12 hours old.
update_lists() {
  local apt=$cache/apt
  [ -z "$(find "$apt/updated" -mmin -720 2>/dev/null)" ] || return 0

  mkdir -p "$apt"/{lists/partial,archives/partial,empty}
  cat >"$apt/sources.list" <<END
deb [signed-by=$keyring] $mirror/debian-security bullseye-security main
deb [signed-by=$keyring] $mirror/debian-security bookworm-security main
deb [signed-by=$keyring] $mirror/debian trixie-backports main
END
  cat >"$apt/config" <<END
Dir::State::Lists "$apt/lists";
Dir::State::Status "/dev/null";
Dir::Cache "$apt";
Dir::Etc::SourceList "$apt/sources.list";
Dir::Etc::SourceParts "$apt/empty";
APT::Sandbox::User "root";
APT::Architectures { "amd64"; "arm64"; };
END

  with_private_lists apt-get update -qq --error-on=any
  with_private_lists apt-cache search --names-only '^linux-image-[0-9]' | cut -d ' ' -f 1 |
    sed 's/^linux-image-//' | sort --version-sort >"$apt/releases"
  touch "$apt/updated"
}

# Prints a kernel's latest release, such as 6.12.122+deb12-cloud-amd64. Prefers the cloud flavor,
# which is the smallest and boots fastest.
find_release() { # find_release KERNEL
  local version='[0-9]+\.[0-9]+\.[0-9]+(-[0-9]+|\+deb[0-9]+)' pattern
  case $1 in
    newest) pattern=$version-cloud-amd64 ;;
    rt) pattern=$version-rt-amd64 ;;
    arm64) pattern=$version-cloud-arm64 ;;
    *-amd64 | *-arm64) pattern=${1//+/\\+} ;;
    *) pattern="${1//./\\.}\.[0-9]+(-[0-9]+|\+deb[0-9]+)-cloud-amd64" ;;
  esac

  grep -Ex "$pattern" "$cache/apt/releases" | tail -n 1 || fail "no Debian kernel matches '$1'"
}

# Creates $cache/RELEASE, containing the kernel and an initrd.
fetch_kernel() { # fetch_kernel RELEASE
  local release=$1 arch=${1##*-} unpacked=$cache/$1/unpacked package
  [ ! -e "$cache/$release/initrd" ] || return 0
  say "downloading Linux $release"

  # Newer kernels are split into two packages.
  local packages=("linux-image-$release:$arch")
  if with_private_lists apt-cache show "linux-modules-$release:$arch" &>/dev/null; then
    packages=("linux-binary-$release:$arch" "linux-modules-$release:$arch")
  fi

  rm -rf "$unpacked"
  mkdir -p "$unpacked/usr/lib"
  ln -s usr/lib "$unpacked/lib"
  (cd "$unpacked" && with_private_lists apt-get download -qq "${packages[@]}")
  for package in "$unpacked"/*.deb; do
    dpkg-deb --fsys-tarfile "$package" | tar -x --keep-directory-symlink -C "$unpacked"
  done

  cp "$(find "$unpacked" -type f -name 'vmlinuz*' -print -quit)" "$cache/$release/vmlinuz"
  make_initrd "$release" "$unpacked"
  rm -r "$unpacked"
}

# Creates an initrd that loads the disk drivers and the modules needed by the tests.
make_initrd() { # make_initrd RELEASE UNPACKED-PACKAGES
  local release=$1 unpacked=$2 root=$2/initrd module
  local modules=$unpacked/lib/modules/$release
  mkdir -p "$root"/{dev,disk}
  cp "$cache/root-small-${release##*-}/usr/bin/busybox" "$root/"

  # Delete unneeded modules to speed up depmod, and decompress the rest for BusyBox.
  find "$modules" -name '*.ko*' -regextype egrep \
    ! -regex '.*/(virtio[^/]*|ext4|jbd2|mbcache|overlay|veth|[^/]*crc[^/]*)\.ko[^/]*' -delete
  find "$modules" -name '*.ko.xz' -exec unxz {} +
  find "$modules" -name '*.ko.zst' -exec unzstd --quiet --rm {} +
  depmod --basedir "$unpacked" "$release" 2>/dev/null

  # Not every kernel has all of these modules.
  for module in virtio_pci virtio_blk crc32c_generic ext4 overlay veth; do
    modprobe --dirname "$unpacked" --set-version "$release" --show-depends --quiet "$module" || true
  done | awk '$1 == "insmod" && !seen[$2]++ {print $2}' |
    while read -r module; do cp "$module" "$root/" && echo "${module##*/}"; done >"$root/modules"

  install -m 755 /dev/stdin "$root/init" <<'END'
#!/busybox sh
while read -r module; do /busybox insmod "$module"; done </modules
/busybox mount -t devtmpfs devtmpfs /dev
/busybox mount -t ext4 /dev/vda /disk
/busybox cp /overlay.ko /disk/ # A scenario reloads this module to simulate a rootkit.
exec /busybox switch_root /disk /guest/init.sh
END
  (cd "$root" && find . | cpio --quiet -o -H newc) >"$unpacked/initrd.cpio"
  mv "$unpacked/initrd.cpio" "$cache/$release/initrd"
}

# Creates $cache/root-SIZE-ARCH. The smaller variants are only extracted, so arm64 needs no emulation.
fetch_root() { # fetch_root small|redis|full ARCH
  local root=$cache/root-$1-$2
  [ ! -e "$root" ] || return 0
  say "downloading the $1 root filesystem for $2"

  local options=(--variant=minbase --include="$full_packages")
  if [ "$1" != full ]; then
    local packages=$small_packages
    [ "$1" = small ] || packages+=,redis-server
    options=(--variant=extract --include="$packages"
      --setup-hook='for name in bin sbin lib lib64; do mkdir -p "$1/usr/$name"; ln -s "usr/$name" "$1/$name"; done')
  fi

  rm -rf "$root.new"
  mmdebstrap --quiet --architectures="$2" "${options[@]}" bookworm "$root.new" \
    "deb [signed-by=$keyring] $mirror/debian bookworm main"
  if [ "$1" != full ]; then
    printf '%s\n' root:x:0:0::/root:/bin/bash nobody:x:65534:65534::/:/bin/false >"$root.new/etc/passwd"
    printf '%s\n' root:x:0: nogroup:x:65534: >"$root.new/etc/group"
    echo 'root:*:::::::' >"$root.new/etc/shadow"
  fi
  mv "$root.new" "$root"
}
