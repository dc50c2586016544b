# yaml-language-server: $schema=agent.schema.json
# Example /etc/tiercel/agent.yaml. Except for rules, uplink and paths, the values shown are the defaults. Unknown keys are rejected.
# Any key can also be set with an environment variable: TIERCEL_AGENT__WEBSERVER__LISTEN=127.0.0.1:8765
# Sizes: 8MiB, 8MB (both 8 x 1024 x 1024) or a number of bytes. Durations: 500ms, 5m, 1h30m.

# node:
#   name: web-1                     # name reported in alerts; defaults to the hostname
#   labels: {pool: web}             # used to select a rule bundle; `kubernetes_labels: true` adds the Kubernetes node labels

rules:
  # files: [/etc/tiercel/rules.d]   # custom rule files or directories
  skip_missing: false               # report missing files instead of failing
  builtin: true                     # if false, load only `files` and `pull`, like Falco
  # pull: {artifacts: ["falco-rules:5"], interval: 168h}    # pull rules from a registry; see docs/tasks/fleet-rules.md
  overrides: []                     # example: [{disable: {tag: network}}, {enable: {rule: "Sensitive file *"}}]
  append_output: []                 # example: [{source: syscall, text: "cwd=%proc.cwd", fields: [proc.exepath]}]
  matching: first                   # first: one alert per event, as in Falco; all: one per matching rule
  minimum_priority: debug
  watch: true                       # reload when a file changes, as well as on SIGHUP
  # threads: 2                      # rule evaluation threads; defaults to one per core, up to 4
  public_keys: []                   # accept rule bundles signed with these keys; see docs/tasks/fleet-rules.md

capture:
  source: kernel                    # or `recording` to replay the capture file at `capture.recording`
  # ring_buffer_size: 8MiB          # file event buffer (4MiB on up to 4 CPUs); buffers for rarer events are half this size
  cgroup_rate_limit: 10000          # events per second per cgroup while their ring buffer is nearly full; 0 means no limit
  kernel_filtering: true            # filter events in the kernel if no rule can match them
  # How to handle dropped events, like Falco's syscall_event_drops. Actions: ignore, or any of log, alert and exit.
  event_drops: {actions: [log, alert], threshold: 0, rate: 0.1, max_burst: 1}
  # scope: {cgroup: /sys/fs/cgroup/system.slice}    # capture only this cgroup, or use {process_tree: PID}

# Captures DNS traffic from all processes and maps IP addresses to domain names. See docs/tasks/dns.md.
dns:
  capture: true
  resolvers: []                     # trusted DNS servers, in addition to those in resolv.conf
  resolve_names_in_rules: false     # also resolve domain names used in rules, like Falco

# Executable hashing and indicator lists (IP addresses, domains and hashes). See docs/tasks/indicators.md.
hashes:
  alert_timeout: 500ms              # how long alerts at warning or above wait for hashes; 0s disables hashing
indicators:
  files: [/etc/tiercel/indicators.d]

# Records commands, connections, DNS lookups and file writes. See docs/tasks/journal.md.
journal:
  enabled: true                     # requires aggregators or a json_file
  max_size: 128MiB
  max_age: 7d
  # directory: /var/lib/tiercel/spool/journal
  # json_file: /var/log/tiercel/journal.jsonl   # also write entries as JSON Lines for a SIEM

# Kills, pauses or isolates the source of an alert. Disabled unless this section is present. See docs/tasks/response.md.
# response:
#   mode: dry_run                   # set to `enforce` to perform the actions
#   actions: [collect, kill, pause, isolate]
#   manual: [collect, kill, pause, isolate]   # actions that users can request from the incident page

# Container metadata: image, name, labels, mounts and pod. Missing sockets are ignored.
containers:
  metadata_timeout: 500ms           # how long a new container's events wait for metadata; 0s disables waiting
  label_max_len: 100                # longer labels are omitted
  sockets:
    docker: [/var/run/docker.sock]
    podman: [/run/podman/podman.sock]
    podman_rootless: true           # also use /run/user/*/podman/podman.sock
    cri: [/run/containerd/containerd.sock, /run/crio/crio.sock, /run/k3s/containerd/containerd.sock, /run/host-containerd/containerd.sock,
      /run/k0s/containerd.sock, /var/snap/microk8s/common/run/containerd.sock]
  # Watches this node's pods through the API server, which keeps labels current and covers runtimes that can't be queried.
  kubernetes_api:
    enabled: false                  # deploy/kubernetes/pods-reader.yaml grants access
    url: https://kubernetes.default.svc
    # ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
    # token_file: /var/run/secrets/kubernetes.io/serviceaccount/token
    # node: node-7                  # Kubernetes node name; defaults to node.name

# Masks passwords and tokens in alerts. See docs/tasks/redaction.md.
redaction:
  enabled: true
  patterns: []                      # regular expressions for additional secrets, such as ['--pin[ =](\d+)']

uplink:
  aggregators: ["aggregator-1.example.org:5050", "aggregator-2.example.org:5050", "aggregator-3.example.org:5050"]
  # server_name: aggregator         # name expected in aggregator certificates; defaults to the host in each address
  tls:
    ca_file: /etc/tiercel/certs/ca.pem
    cert_file: /etc/tiercel/certs/agent-web-1.pem
    key_file: /etc/tiercel/certs/agent-web-1.key
  # join: {server: "aggregator-1.example.org:2802", token_file: /etc/tiercel/token}    # enroll with a token that you manage
  spool:
    directory: /var/lib/tiercel/spool
    max_size: 512MiB                # a quarter for critical alerts, half for errors and warnings, a quarter for the
                                    # rest; when a quota is full, its oldest alerts are evicted and counted

# Add `fallback_after: 60s` to one output (except grpc) to send it only the critical alerts that the cluster hasn't acked in time.
outputs:
  stdout: {enabled: false, format: text}
  file: {enabled: false, path: /var/log/tiercel/alerts.json, format: json}    # recreated after log rotation
  syslog: {enabled: false, socket: /dev/log, format: text}    # logs to the user facility, with the priority as severity
  # Runs the command once per alert, or keeps it running with keep_alive. The command is killed if it times out.
  program: {enabled: false, command: "logger -t alerts", keep_alive: false, timeout: 5s, format: json}
  # Sends one POST request per alert, and queues up to 4096 alerts while the server is unavailable. `ca_file` replaces the system CAs.
  # Other keys: url_file, cert_file, key_file, proxy_url, headers, basic_auth, bearer_token_file.
  http: {enabled: false, url: "https://alerts.example.org/", ca_file: /etc/tiercel/certs/ca.pem, timeout: 5s, format: json}
  # Falco's gRPC API. For remote clients, set `listen: 0.0.0.0:5060` and `tls: {cert_file, key_file, client_ca_file}`.
  grpc: {enabled: false, listen: "unix:///run/falco/falco.sock"}

# Reads Kubernetes audit events from a webhook or log file, for rules with `source: k8s_audit`.
# kubernetes_audit:
#   webhook:
#     listen: 127.0.0.1:9765
#     path: /k8s-audit
#     bearer_token_file: /etc/tiercel/audit-token    # beyond loopback, this or client_ca_file is required
#     tls:
#       cert_file: /etc/tiercel/certs/audit.pem
#       key_file: /etc/tiercel/certs/audit-key.pem
#       client_ca_file: /etc/kubernetes/pki/ca.crt    # require a client certificate signed by this CA
#   file: /var/log/kubernetes/audit.log
#   idle_timeout: 15m    # report an input that receives no events for this long

# Detects tampering with the agent. `syscalls` catches debuggers and access to the agent's memory, file descriptors and BPF programs;
# disabling it reduces overhead if no rule needs syscall events. `enforce: true` also blocks access, so stop the service before you
# change its files.
self_protection: {syscalls: true, enforce: false}

webserver:
  listen: 127.0.0.1:8765            # /healthz /readyz /versions /metrics
