# Import table for the Falco chart values that don't affect Kubernetes objects. See rule.rs for the syntax, and falco_values.rs for
# values that need custom logic. An empty rule marks an irrelevant value or an unchanged default. `else` covers the rest of a section
# and must come after the section's more specific rules.

# Pods.
release: ""
image.registry: {docker.io: "", else: "- set `images`"}
image.repository: {falcosecurity/falco: "", falcosecurity/falco-no-driver: "", else: "- set `images`"}
image.pullPolicy: {ifnotpresent: "", else: "- set `images`"}
image.else: "- set `images`"
extra.else: "- set `agent.config`"
extraArgs: "- set `agent.config`"
mounts.enforceProcMount: ""
controller.kind: {daemonset: "", else: "- the agent always runs as a DaemonSet"}
controller.deployment: ""
controller.else: "- this chart has no equivalent"
daemonset.else: "- set `agent.env`"
podSecurityContext: "- the agent and Falco need different privileges; to customize them, set `agent.securityContext`"
containerSecurityContext: "- the agent and Falco need different privileges; to customize them, set `agent.securityContext`"
securityContext: "- the agent and Falco need different privileges; to customize them, set `agent.securityContext`"
leastPrivileged: ""
serviceAccount.create: {"true": "", else: "- the chart creates its own service accounts and roles"}
serviceAccount.else: "- the chart creates its own service accounts and roles"
rbac.create: {"true": "", else: "- the chart creates its own service accounts and roles"}
scc.create: {"true": "", else: "- the chart creates its own service accounts and roles"}
podSecurityPolicy: ""
podHostname: "- alerts always use the node name"
falcoHostnameEnv: {"true": "", else: "- alerts always use the node name"}
healthChecks: ""
tty: ""
timezone: "- timestamps are always in UTC"
proxy: "- set `agent.env` and `aggregator.env`"
auditLog: "- set `agent.config.kubernetes_audit`"
fakeEventGenerator: "- run `helm test`"

# Events and metadata.
driver.enabled: {"false": agent.config.capture.source=none, else: ""}
driver.kind: {gvisor: "- not supported", nodriver: agent.config.capture.source=none, else: ""}
driver.kmod.bufSizePreset: {"4": "", else: "- set `agent.config.capture.ring_buffer_size`"}
driver.ebpf.bufSizePreset: {"4": "", else: "- set `agent.config.capture.ring_buffer_size`"}
driver.modernEbpf.bufSizePreset: {"4": "", else: "- set `agent.config.capture.ring_buffer_size`"}
driver.else: ""
ebpf: ""
gvisor.enabled: {"false": "", else: "- not supported"}
gvisor.else: ""
collectors.enabled: {"true": "", else: "- the agent always collects container metadata"}
collectors.kubernetes.collectorHostname: "- agents query the API server directly"
collectors.kubernetes.else: ""
collectors.containerEngine.enabled: {"true": "", else: "- the agent always collects container metadata"}
collectors.containerEngine.labelMaxLen: agent.config.containers.label_max_len
collectors.containerEngine.withSize: {"false": "", else: "- not supported"}
collectors.containerEngine.engines.docker.sockets: agent.config.containers.sockets.docker
collectors.containerEngine.engines.podman.sockets: agent.config.containers.sockets.podman
collectors.containerEngine.else: ""
collectors.docker.socket: list agent.config.containers.sockets.docker
collectors.docker.enabled: ""
collectors.containerd.enabled: ""
collectors.crio.enabled: ""
docker.socket: list agent.config.containers.sockets.docker
docker.enabled: ""
containerd.enabled: ""
crio.enabled: ""
kubernetesSupport.else: ""
k8s-metacollector: "- agents query the API server directly"

# falco.yaml.
falco.rules: copy agent.config.rules.overrides
falco.rule_matching: agent.config.rules.matching
falco.priority: agent.config.rules.minimum_priority
falco.json_output: {"true": agent.config.outputs.stdout.format=json, else: ""}
falco.json_include_output_property: {"true": "", else: "- JSON alerts always include this property"}
falco.json_include_tags_property: {"true": "", else: "- JSON alerts always include this property"}
falco.json_include_message_property: {"false": "", else: "- not supported"}
falco.json_include_output_fields_property: {"true": "", else: "- JSON alerts always include this property"}
falco.stdout_output.enabled: agent.config.outputs.stdout.enabled
falco.file_output.keep_alive: ""
falco.program_output.keep_alive: agent.config.outputs.program.keep_alive
falco.http_output.ca_path: {/etc/falco/certs/: "", /etc/ssl/certs: "", else: "- set `falco.http_output.ca_cert`"}
falco.http_output.insecure: {"false": "", else: "- set `falco.http_output.ca_cert`"}
falco.http_output.user_agent: {falcosecurity/falco: "", else: "- not supported"}
falco.http_output.compress_uploads: {"false": "", else: "- not supported"}
falco.http_output.echo: ""
falco.http_output.keep_alive: ""
falco.http_output.max_consecutive_timeouts: ""
falco.grpc.unixSocketPath: {"unix:///var/run/falco/falco.sock": "", else: agent.config.outputs.grpc.listen}
falco.grpc.bind_address: {"unix:///var/run/falco/falco.sock": "", else: agent.config.outputs.grpc.listen}
falco.grpc.listenPort: {"5060": "", else: "- the port is 5060"}
falco.grpc.threadiness: ""
falco.grpc.private_key: {/etc/falco/certs/server.key: "", else: "- set `certs`"}
falco.grpc.cert_chain: {/etc/falco/certs/server.crt: "", else: "- set `certs`"}
falco.grpc.root_certs: {/etc/falco/certs/ca.crt: "", else: "- set `certs`"}
falco.grpc_output.enabled: ""
falco.syscall_event_drops.actions: agent.config.capture.event_drops.actions
falco.syscall_event_drops.threshold: agent.config.capture.event_drops.threshold
falco.syscall_event_drops.rate: agent.config.capture.event_drops.rate
falco.syscall_event_drops.max_burst: {"0": "- must be at least 1", else: agent.config.capture.event_drops.max_burst}
falco.syscall_event_drops.simulate_drops: {"false": "", else: "- not supported"}
falco.log_level: {info: "", else: "- set RUST_LOG in `agent.env`"}
falco.engine: ""
falco.metrics.enabled: {"false": "", else: "- metrics snapshots are not supported; the agent always serves metrics on port 8765"}
falco.metrics.else: ""
falco.webserver.enabled: ""
falco.webserver.threadiness: ""
falco.webserver.prometheus_metrics_enabled: ""
falco.webserver.listen_port: {"8765": "", else: "- the agent serves health checks and metrics over plain HTTP on port 8765"}
falco.webserver.listen_address: {0.0.0.0: "", else: "- the agent serves health checks and metrics over plain HTTP on port 8765"}
falco.webserver.ssl_enabled: {"false": "", else: "- the agent serves health checks and metrics over plain HTTP on port 8765"}
falco.webserver.ssl_certificate: ""
falco.webserver.k8s_healthz_endpoint: ""
falco.watch_config_files: agent.config.rules.watch
falco.config_files: {/etc/falco/config.d: "", else: "- set `agent.config`"}
falco.capture.enabled: {"false": "", else: "- use `tiercel-agent record`"}
falco.capture.else: ""
falco.time_format_iso_8601: {"false": "", else: "- only JSON alerts include the date"}
falco.buffer_format_base64: {"false": "", else: "- not supported"}
falco.buffered_outputs: ""
falco.outputs_queue: ""
falco.outputs.rate: {"0": "", "1": "", else: "- set `aggregator.config.rate_limit`"}
falco.outputs.max_burst: ""
falco.output_timeout: ""
falco.log_stderr: ""
falco.log_syslog: ""
falco.libs_logger: ""
falco.falco_libs: ""
falco.base_syscalls.custom_set: "- the agent automatically captures the syscalls that its rules need"
falco.base_syscalls.else: ""
falco.plugins_hostinfo: ""
falco.syscall_event_timeouts: ""
falco.syscall_buf_size_preset: {"4": "", else: "- set `agent.config.capture.ring_buffer_size`"}
falco.syscall_drop_failed_exit: ""
falco.modern_bpf: ""
falco.metadata_download: ""
falco.container_engines.else: ""
falco.static_fields: "- set `falco.append_output`"

# Rules.
falcoctl.image: ""
falcoctl.artifact.else: ""
falcoctl.config.artifact.else: ""
falcoctl.config.else: "- set `agent.config.rules.pull`"

# Notifications.
falcosidekick.enabled: {"true": agent.config.outputs.stdout.format=json, else: ""}
falcosidekick.fullfqdn: ""
falcosidekick.listenPort: ""
falcosidekick.replicaCount: ""
falcosidekick.image: ""
falcosidekick.podSecurityContext: ""
falcosidekick.podSecurityPolicy: ""
falcosidekick.testConnection: ""
falcosidekick.global: ""
falcosidekick.grafana.else: ""
falcosidekick.ingress.enabled: {"false": "", else: "- the HTTP input has no Ingress; create one for the RELEASE-falcosidekick Service"}
falcosidekick.ingress.else: ""
falcosidekick.prometheusRules.enabled: {"false": "", else: "- set `monitoring.prometheusRule` and route alerts to Alertmanager"}
falcosidekick.prometheusRules.else: ""
falcosidekick.webui.ttl: {"0": "", else: "- set `aggregator.config.history`"}
falcosidekick.webui.disableauth: {"false": "", else: "- the web UI always requires authentication; see `api.proxy` in aggregator.yaml"}
falcosidekick.webui.allowcors: {"false": "", else: "- not supported"}
falcosidekick.webui.replicaCount: ""
falcosidekick.webui.loglevel: ""
falcosidekick.webui.image: ""
falcosidekick.webui.initContainer: ""
falcosidekick.webui.podSecurityContext: ""
falcosidekick.webui.service.targetPort: ""
falcosidekick.webui.externalRedis.enabled: {"false": "", else: "- alerts are stored on the aggregators' volumes"}
falcosidekick.webui.externalRedis.else: ""
falcosidekick.webui.redis.storageEnabled: {"true": "", else: "- runs a single aggregator without persistence; users, silences and alerts are lost when its pod is deleted"}
falcosidekick.webui.redis.storageSize: {1gi: "", else: "- set `aggregator.persistence.size`"}
falcosidekick.webui.redis.else: ""
falcosidekick.webui.else: "- the aggregators serve the web UI; set `aggregator`"
falcosidekick.else: "- the aggregators replace falcosidekick; set `aggregator` or `monitoring`"
responseActions.enabled: {"false": "", else: "- not supported"}
falcotalon.enabled: {"false": "", else: "- not supported"}
falcotalon.else: "- not supported"
falco-talon: "- not supported"

# Monitoring.
metrics.outputRule: {"false": "", else: "- metrics snapshots are not supported; the agent always serves metrics on port 8765"}
metrics.outputFile: "- metrics snapshots are not supported; the agent always serves metrics on port 8765"
metrics.service.type: {clusterip: "", else: "- set `agent.services`"}
metrics.service.labels: "- set `agent.services`"
metrics.service.annotations: "- set `agent.services`"
metrics.else: ""
serviceMonitor.path: {/metrics: "", else: "- create your own ServiceMonitor"}
serviceMonitor.endpointPort: ""
serviceMonitor.scheme: {http: "", else: "- create your own ServiceMonitor"}
serviceMonitor.else: "- create your own ServiceMonitor"
grafana.dashboards.configMaps.falco.name: ""
grafana.dashboards.configMaps.falco.folderAnnotation: ""
grafana.else: "- set `monitoring.dashboards`"
