#!/usr/bin/env bash
# An apt hook (DPkg::Pre-Install-Pkgs) for setup.sh. Reads the paths of the packages that apt is
# about to install, and disables the services of any package that isn't already installed.
#
# This happens before anything is unpacked, so the services stay disabled even if the installation
# is interrupted and later finished by hand.
set -euo pipefail
shopt -s nullglob

list_files() { # list_files DEB
  { dpkg-deb --info "$1" md5sums conffiles 2>/dev/null || true; } | sed -E 's,^[0-9a-f]{32}  ,/,'
}

# Disables a unit with a systemd preset, which Debian's maintainer scripts apply when they first
# install the unit.
disable_unit() { # disable_unit system|user UNIT
  local preset=/etc/systemd/$1-preset/00-tiercel-setup.preset directory
  for directory in /etc/systemd /usr/local/lib/systemd; do
    if [ -f "$directory/$1/$2" ] && [ ! -L "$directory/$1/$2" ]; then
      echo "setup: package $package would interfere with $directory/$1/$2;" \
        "add that service's binaries to PATH, or use a virtual machine" >&2
      exit 1
    fi
  done

  # Leave an existing unit alone. It is just moving from an installed package to a new one.
  [ ! -e "/lib/systemd/$1/$2" ] || return 0

  mkdir -p "${preset%/*}" "/etc/systemd/$1"
  grep -qsFx "disable $2" "$preset" || echo "disable $2" >>"$preset"

  # Delete dangling links left by a package that was removed but not purged.
  find "/etc/systemd/$1" -lname "*/$2" -xtype l -delete

  # systemd-container enables this socket with a link in /usr, which presets don't affect.
  [ "$2" != systemd-importd.socket ] || ln -sf /dev/null "/etc/systemd/$1/$2"
}

# Creates stop links, because update-rc.d doesn't add start links for a script that has any links.
disable_init_script() { # disable_init_script NAME
  rm -f /etc/rc?.d/S[0-9][0-9]"$1"
  local runlevel
  for runlevel in /etc/rc[2-5].d; do ln -sf "../init.d/$1" "$runlevel/K01$1"; done
}

while read -r archive; do
  package=$(dpkg-deb --field "$archive" Package)
  status=$(dpkg-query --show --showformat='${db:Status-Status}' "$package" 2>/dev/null) || true
  [[ $status =~ ^(|not-installed|config-files)$ ]] || continue

  while read -r file; do
    if [[ $file =~ /lib/systemd/(system|user)/([^/]+)$ ]]; then
      disable_unit "${BASH_REMATCH[1]}" "${BASH_REMATCH[2]}"
    elif [[ $file == /etc/init.d/* ]]; then
      disable_init_script "${file##*/}"
    fi
  done < <(list_files "$archive" | grep -E '/systemd/|/init\.d/')
done
