# Debian 13 with only the tools for the workloads that `make test` runs.
packages+=(
  libpam-systemd openssh-server openssh-client procps ca-certificates openssl curl
  busybox-static gcc git libc6-dev make podman postgresql python3 rsync runc
)

# Disables cron jobs and all other services. Each workload starts the services that it needs.
enable_only() { # enable_only SERVICE...
  rm -rf /etc/systemd/system/*.wants /etc/cron.d/*
  systemctl enable --quiet "$@"
}

customize() { enable_only ssh; }
