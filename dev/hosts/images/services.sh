# Debian 13 with the third-party services and workstation tools that the manual's task pages assume.
packages+=(
  openssh-server ca-certificates curl git age nginx prometheus
  liblemonldap-ng-portal-perl lemonldap-ng-fastcgi-server
  # LemonLDAP::NG only recommends these, but its OpenID Connect provider doesn't start without them.
  libcrypt-jwt-perl libemail-sender-perl libio-string-perl libmime-tools-perl libstring-random-perl
)
