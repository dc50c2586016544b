# Downloads, installs, inspects and removes a Debian package.
repeatable=yes

prepare() {
  rm -f /etc/apt/sources.list.d/*
  echo "deb [trusted=yes] $mirror ./" >/etc/apt/sources.list
}

work() {
  apt-get -q update
  export DEBIAN_FRONTEND=noninteractive
  apt-get -q -y install hello
  hello
  dpkg -L hello >/dev/null
  dpkg --verify hello
  apt-get -q -y purge hello
}
