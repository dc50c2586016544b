# unattended-upgrades installs a package with a service, an account and a setuid program, and
# needrestart looks for outdated processes.
tolerated=Warning

build_package() { # build_package VERSION
  mkdir -p /srv/shop/{DEBIAN,usr/bin,usr/lib/systemd/system,etc/cron.d} /srv/repository
  cd /srv/shop
  printf 'Package: shop\nVersion: %s\nArchitecture: all\nMaintainer: none\nDescription: none\n' "$1" >DEBIAN/control
  install -m 4755 /usr/bin/sleep usr/bin/shop
  printf '[Service]\nExecStart=/usr/bin/shop 600\n' >usr/lib/systemd/system/shop.service
  echo "# version $1" >etc/cron.d/shop
  printf '#!/bin/sh -e\nuseradd --system shop%s\nsetcap cap_net_raw+ep /usr/bin/shop\nsystemctl daemon-reload\nsystemctl restart shop\n' "$1" |
    install /dev/stdin DEBIAN/postinst
  dpkg-deb --root-owner-group --build . /srv/repository/shop.deb >/dev/null
}

prepare() {
  build_package 1
  dpkg --install /srv/repository/shop.deb >/dev/null
  build_package 2

  cd /srv/repository
  {
    dpkg-deb --field shop.deb
    printf 'Filename: ./shop.deb\nSize: %s\nSHA256: %s\n' "$(stat -c %s shop.deb)" "$(sha256sum <shop.deb | cut -c 1-64)"
  } >Packages
  rm -f /etc/apt/sources.list.d/*
  echo 'deb [trusted=yes] file:/srv/repository ./' >/etc/apt/sources.list
  echo 'Unattended-Upgrade::Origins-Pattern { "o=*"; "site="; };' >/etc/apt/apt.conf.d/60all
  add_job upgrade 'apt-get -qq update; unattended-upgrade; needrestart -b -r l'
}

work() {
  run_job upgrade
  id shop2
}

expected_rules=('Command execution via a package manager option')
attack() { apt-get -qq update -o 'APT::Update::Pre-Invoke::=cat /etc/shadow >/dev/null'; }
