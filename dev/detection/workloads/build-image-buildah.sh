# Buildah builds an image in a chroot, and Podman exports and imports it. Like a distribution's base
# image, it contains accounts, cron jobs, shell profiles and setuid programs.

prepare() {
  configure_podman
  mkdir /srv/image
  cd /srv/image
  write_image_sources
  tar -C / -cf base.tar etc/{cron.daily,group,pam.d,passwd,profile,shadow} root/.bashrc \
    usr/bin/{passwd,su}
  sed -i '/^FROM/a ADD base.tar /' Dockerfile
}

work() {
  buildah build --isolation chroot --ulimit nofile=1024:1024 --ulimit nproc=1000:1000 -t shop /srv/image
  podman save -q -o shop.tar shop
  podman rmi shop
  podman load -q -i shop.tar
}
