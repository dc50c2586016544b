# Downloads a Debian package once, then installs, inspects and removes it.
need apt-get dpkg
mkdir -p "$SHARED/debian"
if ! ls "$SHARED"/debian/hello_*.deb >/dev/null 2>&1; then
  (cd "$SHARED/debian" && chmod 755 . && apt-get -q download hello) ||
    { apt-get -q update && (cd "$SHARED/debian" && apt-get -q download hello); } ||
    skip "package server is unreachable"
fi
export DEBIAN_FRONTEND=noninteractive
apt-get -q -y -o DPkg::Lock::Timeout=120 install "$SHARED"/debian/hello_*.deb
hello
dpkg -L hello >/dev/null
dpkg --verify hello
apt-get -q -y -o DPkg::Lock::Timeout=120 purge hello
