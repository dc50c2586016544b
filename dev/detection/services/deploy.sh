# Installs and starts the services in this directory on a test host. See takeovers.py.
source /mnt/dev/detection/functions.sh

install_services() { # install_services NAME...
  cp -r /mnt/dev/detection/services /opt
  javac /opt/services/Ledger.java
  gcc -o /opt/services/quota /opt/services/quota.c

  mkdir -p skeleton/.aws
  echo 'total: 12' >skeleton/invoice.txt
  echo DATABASE_PASSWORD=example-only >skeleton/.env
  echo '[default]' >skeleton/.aws/credentials
  for name; do useradd --system --create-home --base-dir /srv --skel skeleton "$name"; done

  # Containers mount /usr from the host, which keeps the image small.
  configure_podman
  tar -C / -c bin etc lib lib64 opt sbin srv --no-recursion tmp var var/tmp | podman import - services
}

start_on_host() { # start_on_host NAME PORT COMMAND...
  systemd-run --unit="$1" --uid="$1" --working-directory="/srv/$1" --setenv=PORT="$2" \
    --property=PrivateTmp=yes "${@:3}"
  eventually nc -z localhost "$2"
}

start_in_container() { # start_in_container NAME PORT COMMAND...
  podman run --detach --name="$1" --user="$1" --workdir="/srv/$1" --env=PORT="$2" --network=host \
    --volume=/usr:/usr:ro --ulimit nofile=1024:1024 --ulimit nproc=1000:1000 services "${@:3}"
  eventually nc -z localhost "$2"
}
