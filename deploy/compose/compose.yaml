# Runs one aggregator and an agent that monitors this host. The web UI is at https://localhost:2802/. The aggregator logs a link for
# setting the initial password.
name: tiercel

services:
  # Generates the certificates and the agent's join token on the first run.
  certificates:
    image: localhost/tiercel-aggregator:0.1.0
    user: "0"
    entrypoint: [sh, -ec]
    command:
      - |
        cd /certs
        [ ! -e ca.pem ] || exit 0
        rm -rf ca aggregator-1.*
        tiercel-certs init --dir ca
        tiercel-certs issue aggregator aggregator-1 --dir ca --out . --dns aggregator
        (umask 077 && head -c 24 /dev/urandom | base64 >agent-token)
        cp ca/agent-ca.* .
        chown 65532 . ./*.key agent-token
        cp ca/ca.pem .
    volumes: ["certificates:/certs"]

  aggregator:
    image: localhost/tiercel-aggregator:0.1.0
    depends_on:
      certificates: {condition: service_completed_successfully}
    restart: unless-stopped
    ports: ["127.0.0.1:2802:2802"]
    volumes:
      - certificates:/certs:ro
      - ./aggregator.yaml:/etc/tiercel/aggregator.yaml:ro
      - ./shared.yaml:/etc/tiercel/shared.yaml:ro
      - alerts:/var/lib/tiercel/aggregator

  agent:
    image: localhost/tiercel-agent:0.1.0
    depends_on: [aggregator]
    restart: unless-stopped
    entrypoint: [tiercel-agent, run]
    # Share the host's namespaces so that the agent can monitor the whole host.
    pid: host
    cgroup: host
    cap_drop: [ALL]
    # If your Docker version supports BPF and PERFMON, add them so that the agent can drop SYS_ADMIN after startup.
    # SYS_RESOURCE lets the agent raise its memlock limit, which applies to BPF maps on Linux 5.10 and older.
    # NET_ADMIN is needed to set up DNS capture and is dropped after startup.
    cap_add: [NET_ADMIN, SYS_PTRACE, DAC_READ_SEARCH, DAC_OVERRIDE, SETUID, SETGID, SYS_ADMIN, SYS_CHROOT, SYS_RESOURCE]
    security_opt: ["no-new-privileges:true", "apparmor:unconfined", "seccomp:unconfined"]
    environment:
      HOST_ROOT: /host
      TIERCEL_AGENT__NODE__NAME: ${HOSTNAME:-docker-host}
      TIERCEL_AGENT__UPLINK__AGGREGATORS: '["aggregator:5050"]'
      TIERCEL_AGENT__UPLINK__JOIN__SERVER: aggregator:2802
      TIERCEL_AGENT__UPLINK__JOIN__TOKEN_FILE: /certs/agent-token
      TIERCEL_AGENT__UPLINK__TLS__CA_FILE: /certs/ca.pem
      TIERCEL_AGENT__UPLINK__TLS__CERT_FILE: /var/lib/tiercel/agent.pem
      TIERCEL_AGENT__UPLINK__TLS__KEY_FILE: /var/lib/tiercel/agent.pem
    volumes:
      - certificates:/certs:ro
      - spool:/var/lib/tiercel
      # Used to look up usernames, container names and images.
      - /etc:/host/etc:ro
      - /var/run/docker.sock:/host/var/run/docker.sock:ro
      # Required for the agent's perf event on Linux 7.2 and newer.
      - /sys/kernel/tracing:/sys/kernel/tracing:ro

volumes:
  certificates:
  alerts:
  spool:
