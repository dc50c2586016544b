# yaml-language-server: $schema=agent.schema.json
# /etc/tiercel/agent.yaml. The values shown are the defaults, except rules, uplink and paths. Unknown keys are errors.
# Each key is also an environment variable: TIERCEL_AGENT__WEBSERVER__LISTEN=127.0.0.1:8765
# Sizes: 8MiB, 8MB (both 8 x 1024 x 1024) or a number of bytes. Durations: 500ms, 5m, 1h30m.

# node:
#   name: web-1                     # hostname in alerts; default: the host name
#   labels: {pool: web}             # select the rule bundle; `kubernetes_labels: true` adds those of the Kubernetes node

rules:
  # files: [/etc/tiercel/rules.d]   # your own files or directories
  skip_missing: false               # run without files that do not exist, and report them
  builtin: true                     # false: only `files` and `pull`, as in Falco
  # pull: {artifacts: ["falco-rules:5"], interval: 168h}    # rules from a registry, see docs/tasks/fleet-rules.md
  overrides: []                     # such as [{disable: {tag: network}}, {enable: {rule: "Sensitive file *"}}]
  append_output: []                 # such as [{source: syscall, text: "cwd=%proc.cwd", fields: [proc.exepath]}]
  matching: first                   # first: one alert per event, as in Falco; all: one per matching rule
  minimum_priority: debug
  watch: true                       # reload when a file changes; SIGHUP reloads too
  # threads: 2                      # threads that evaluate rules; default: one per core, at most 4
  public_keys: []                   # accept rule bundles with these signers, see docs/tasks/fleet-rules.md

capture:
  source: kernel                    # recording: replay the capture file in `recording`
  # ring_buffer_size: 8MiB          # for file events, 4MiB with up to 4 CPUs; the buffers of rarer events are half as large
  cgroup_rate_limit: 10000          # file events per second and cgroup while the ring buffer is nearly full; 0: no limit
  kernel_filtering: true            # filter events in the kernel if no rule can match them
  # reaction to dropped events, as syscall_event_drops in Falco; actions: ignore, or any of log, alert, exit
  event_drops: {actions: [log, alert], threshold: 0, rate: 0.1, max_burst: 1}
  # scope: {cgroup: /sys/fs/cgroup/system.slice}    # capture only a part of the machine; or {process_tree: PID}

# DNS queries and answers of all processes, and the names of addresses, see docs/tasks/dns.md.
dns:
  capture: true
  resolvers: []                     # servers whose answers may name an address, besides those in resolv.conf
  resolve_names_in_rules: false     # also resolve the names in rules, as Falco does

# Hashes of programs, and lists of known addresses, domains and hashes, see docs/tasks/indicators.md.
hashes:
  alert_timeout: 500ms              # how long an alert from warning up may wait for its hashes; 0s: no hashes
indicators:
  files: [/etc/tiercel/indicators.d]

# The record of commands, connections, domains and written files, see docs/tasks/journal.md.
journal:
  enabled: true                     # it is only kept with aggregators or a json_file
  max_size: 128MiB
  max_age: 7d
  # directory: /var/lib/tiercel/spool/journal
  # json_file: /var/log/tiercel/journal.jsonl   # also write each entry as a line of JSON, for a SIEM

# Kills, pauses and isolates what has alerted. It is off without this section, see docs/tasks/response.md.
# response:
#   mode: dry_run                   # enforce: really act
#   actions: [collect, kill, pause, isolate]
#   manual: [collect, kill, pause, isolate]   # what a person may request from the page of an incident

# Image, name, labels, mounts and pod of containers. A socket that does not exist is no error.
containers:
  metadata_timeout: 500ms           # how long the first events of a container may wait for its metadata; 0s: no wait
  label_max_len: 100                # longer labels are omitted
  sockets:
    docker: [/var/run/docker.sock]
    podman: [/run/podman/podman.sock]
    podman_rootless: true           # /run/user/*/podman/podman.sock too
    cri: [/run/containerd/containerd.sock, /run/crio/crio.sock, /run/k3s/containerd/containerd.sock, /run/host-containerd/containerd.sock,
      /run/k0s/containerd.sock, /var/snap/microk8s/common/run/containerd.sock]
  # Pods of this node from the API server: current labels, and containers whose runtime cannot be queried.
  kubernetes_api:
    enabled: false                  # deploy/kubernetes/pods-reader.yaml grants access
    url: https://kubernetes.default.svc
    # ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
    # token_file: /var/run/secrets/kubernetes.io/serviceaccount/token
    # node: node-7                  # name of the node in Kubernetes; default: node.name

# Passwords and tokens in alerts are masked, see docs/tasks/redaction.md.
redaction:
  enabled: true
  patterns: []                      # regular expressions for further secrets, such as ['--pin[ =](\d+)']

uplink:
  aggregators: ["aggregator-1.example.org:5050", "aggregator-2.example.org:5050", "aggregator-3.example.org:5050"]
  # server_name: aggregator         # name in the certificates of the aggregators; default: the host in the address
  tls:
    ca_file: /etc/tiercel/certs/ca.pem
    cert_file: /etc/tiercel/certs/agent-web-1.pem
    key_file: /etc/tiercel/certs/agent-web-1.key
  # join: {server: "aggregator-1.example.org:2802", token_file: /etc/tiercel/token}    # gets these files if they are missing
  spool:
    directory: /var/lib/tiercel/spool
    max_size: 512MiB                # a quarter for critical alerts, half for errors and warnings, a quarter for the
                                    # rest; the oldest alerts of a full part are evicted and counted

# Add `fallback_after: 60s` to one output (except grpc) to send it only the critical alerts that the cluster hasn't acked in time.
outputs:
  stdout: {enabled: false, format: text}
  file: {enabled: false, path: /var/log/tiercel/alerts.json, format: json}    # created again after log rotation
  syslog: {enabled: false, socket: /dev/log, format: text}    # the severity is the priority, the facility is user
  # Starts the command for each alert, or once for all (keep_alive). It is killed after the timeout.
  program: {enabled: false, command: "logger -t alerts", keep_alive: false, timeout: 5s, format: json}
  # One POST request per alert. While the server is unavailable, up to 4096 alerts are queued. `ca_file` replaces the CAs of
  # the system. More keys: url_file, cert_file and key_file, proxy_url, headers, basic_auth, bearer_token_file.
  http: {enabled: false, url: "https://alerts.example.org/", ca_file: /etc/tiercel/certs/ca.pem, timeout: 5s, format: json}
  # Falco's gRPC API. For other hosts: listen: 0.0.0.0:5060, tls: {cert_file, key_file, client_ca_file}
  grpc: {enabled: false, listen: "unix:///run/falco/falco.sock"}

# Audit events of a Kubernetes API server, for rules with `source: k8s_audit`: from its audit webhook or its log.
# kubernetes_audit:
#   webhook:
#     listen: 127.0.0.1:9765
#     path: /k8s-audit
#     tls:
#       cert_file: /etc/tiercel/certs/audit.pem
#       key_file: /etc/tiercel/certs/audit-key.pem
#       client_ca_file: /etc/kubernetes/pki/ca.crt    # accept only clients with a certificate of this CA
#   file: /var/log/kubernetes/audit.log

# Detection of access to the agent. `syscalls: false` disables the check of system calls, which finds debuggers and access to
# the agent's memory, file descriptors and BPF programs, and saves its cost if no rule needs system calls.
# `enforce: true` also denies accesses; stop the service before you change its files.
self_protection: {syscalls: true, enforce: false}

webserver:
  listen: 127.0.0.1:8765            # /healthz /readyz /versions /metrics
