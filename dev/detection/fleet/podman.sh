# Sets up Podman on every host, and the files that all images share.

prepare() {
  configure_podman
  sed -i 's/"vfs"/"overlay"/' /etc/containers/storage.conf
  # Containers mount an overlay of the host's /usr, which keeps their images small.
  printf '#!/bin/sh\nexec podman run --rm %s "$@"\n' \
    '--network=host --volume=/usr:/usr:O --ulimit nofile=1024:1024 --ulimit nproc=1000:1000' |
    install /dev/stdin /usr/local/bin/run-container
  # Keep the API running, so that the agent doesn't wait for it to start.
  echo 'service_timeout = 0' >>/etc/containers/containers.conf
  systemctl start podman.service

  mkdir -p /srv/base/{app,root,run,tmp,var/{cache/apt,lib/{apt,dpkg,nginx},log/{apt,nginx}}}
  chmod 1777 /srv/base/tmp
  cp -a --parents /{bin,lib,lib64,sbin} /var/lib/dpkg/status \
    /etc/{alternatives,ca-certificates.conf,group,ld.so.cache,nginx,nsswitch.conf,passwd,ssl} /srv/base
  mkdir -p /srv/base/etc/apt/{apt.conf.d,preferences.d}
  echo "deb [trusted=yes] $mirror ./" >/srv/base/etc/apt/sources.list
}
