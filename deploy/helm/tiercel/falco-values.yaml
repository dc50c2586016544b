# Values of Falco's charts, and the values of this chart that they become; ctl/src/import/converter.rs describes the rules.
# The empty rule belongs to a value that has the same name here, or that describes what is done in any case. `else` is the
# rule for all other values of a section. Values without a rule are errors.

# Values of this chart.
images: ""
imagePullSecrets: imagePullSecrets
fullnameOverride: fullnameOverride
customRules: ""
ruleBundles: ""
agent: ""
aggregator: ""
ingress: ""
httpRoute: ""
certificates: ""
certs.existingSecret: certs.existingSecret
certs.ca.crt: certs.ca.crt
certs.server.crt: certs.server.crt
certs.server.key: certs.server.key
certs.else: "- set `agent.config.outputs.http`"
networkPolicy: ""
monitoring: ""
global: ""

# Pods.
image.registry: {docker.io: "", else: images.registry}
image.pullPolicy: images.pullPolicy
image.pullSecrets: imagePullSecrets
image.else: "- set `images`"
nameOverride: "- set `fullnameOverride`"
namespaceOverride: "- set `--namespace`"
resources: agent.resources
tolerations: agent.tolerations
nodeSelector: agent.nodeSelector
affinity: agent.affinity
podPriorityClassName: agent.priorityClassName
priorityClassName: agent.priorityClassName
podAnnotations: agent.podAnnotations
podLabels: agent.podLabels
extra.env: agent.env
extra.else: "- set `agent.config`"
extraArgs: "- set `agent.config`"
mounts.volumes: agent.volumes
mounts.volumeMounts: agent.volumeMounts
mounts.enforceProcMount: ""
controller.daemonset.updateStrategy: agent.updateStrategy
controller.kind: {daemonset: "", else: "- the agent runs on each node; set `agent.config.kubernetes_audit` for audit events"}
controller.else: "- the agent runs on each node"
daemonset.updateStrategy: agent.updateStrategy
daemonset.podAnnotations: agent.podAnnotations
daemonset.else: "- set `agent.env`"
podSecurityContext: "- the agent has only the privileges that it needs"
containerSecurityContext: "- the agent has only the privileges that it needs"
securityContext: "- the agent has only the privileges that it needs"
leastPrivileged: ""
serviceAccount: "- the chart creates its own accounts"
rbac.create: {"true": "", else: "- the chart creates its own roles"}
scc: ""
podSecurityPolicy: ""
podHostname: "- alerts contain the name of the node"
falcoHostnameEnv: ""
healthChecks: "- the probes are those of the agent"
tty: ""
timezone: "- times are in UTC"
proxy: "- set `agent.env` and `aggregator.env`"
services: "- set `agent.config.kubernetes_audit` for audit events"
auditLog: "- set `agent.config.kubernetes_audit` for audit events"
fakeEventGenerator: "- run `helm test`"

# Events and metadata.
driver.enabled: {"true": "", else: "- the agent always captures system calls"}
driver.kind: {gvisor: "- not supported", nodriver: "- the agent always captures system calls", else: ""}
driver.else: "- the agent has its own BPF programs"
ebpf: ""
gvisor: "- not supported"
collectors.enabled: {"true": "", else: "- the agent always reads the metadata of containers"}
collectors.kubernetes.enabled: agent.config.containers.kubernetes_api.enabled
collectors.kubernetes.else: "- the agents ask the API server themselves"
collectors.containerEngine.labelMaxLen: agent.config.containers.label_max_len
collectors.containerEngine.engines.docker.sockets: agent.config.containers.sockets.docker
collectors.containerEngine.engines.podman.sockets: agent.config.containers.sockets.podman
collectors.containerEngine.engines.cri.sockets: agent.config.containers.sockets.cri
collectors.containerEngine.else: ""
collectors.docker.socket: list agent.config.containers.sockets.docker
collectors.docker.enabled: ""
collectors.containerd.socket: list agent.config.containers.sockets.cri
collectors.containerd.enabled: ""
collectors.crio.socket: {/run/crio/crio.sock: "", else: "- add it to `agent.config.containers.sockets.cri`"}
collectors.crio.enabled: ""
docker.socket: list agent.config.containers.sockets.docker
docker.enabled: ""
containerd.socket: list agent.config.containers.sockets.cri
containerd.enabled: ""
crio.socket: {/run/crio/crio.sock: "", else: "- add it to `agent.config.containers.sockets.cri`"}
crio.enabled: ""
kubernetesSupport.enabled: agent.config.containers.kubernetes_api.enabled
kubernetesSupport.else: ""
k8s-metacollector: "- the agents ask the API server themselves"

# falco.yaml.
falco.rules_files: "- the built-in rules are loaded first, then `customRules`"
falco.rules_file: "- the built-in rules are loaded first, then `customRules`"
falco.rules: "- override `enabled` of the rule in `customRules`"
falco.rule_matching: agent.config.rules.matching
falco.priority: agent.config.rules.minimum_priority
falco.json_output: {"true": agent.config.outputs.stdout.format=json, else: ""}
falco.json_include_output_property: {"true": "", else: "- alerts in JSON always have this property"}
falco.json_include_tags_property: {"true": "", else: "- alerts in JSON always have this property"}
falco.json_include_message_property: {"false": "", else: "- not supported"}
falco.json_include_output_fields_property: {"true": "", else: "- alerts in JSON always have this property"}
falco.stdout_output.enabled: agent.config.outputs.stdout.enabled
falco.file_output.enabled: agent.config.outputs.file.enabled
# The root directory is read-only.
falco.file_output.filename: {./events.txt: agent.config.outputs.file.path=/var/lib/tiercel/events.txt, else: agent.config.outputs.file.path}
falco.file_output.keep_alive: ""
falco.program_output.enabled: agent.config.outputs.program.enabled
falco.program_output.program: agent.config.outputs.program.command
falco.program_output.keep_alive: agent.config.outputs.program.keep_alive
falco.http_output.enabled: agent.config.outputs.http.enabled
falco.http_output.url: agent.config.outputs.http.url
falco.http_output.ca_cert: agent.config.outputs.http.ca_file
falco.http_output.else: "- set `agent.config.outputs.http`"
falco.syslog_output.enabled: {"false": "", else: "- mount the socket of the node with `agent.volumes`, and set `agent.config.outputs.syslog`"}
falco.grpc.enabled: agent.config.outputs.grpc.enabled
falco.grpc.unixSocketPath: {"": agent.config.outputs.grpc.listen=0.0.0.0:5060, "unix:///var/run/falco/falco.sock": "", else: agent.config.outputs.grpc.listen}
falco.grpc.bind_address: {"unix:///var/run/falco/falco.sock": "", else: agent.config.outputs.grpc.listen}
falco.grpc.listenPort: {"5060": "", else: "- the port is 5060"}
falco.grpc.threadiness: ""
falco.grpc.private_key: ""
falco.grpc.cert_chain: ""
falco.grpc.root_certs: ""
falco.grpc.privateKey: ""
falco.grpc.certChain: ""
falco.grpc.rootCerts: ""
falco.grpc_output.enabled: ""
falco.syscall_event_drops.actions: agent.config.capture.event_drops.actions
falco.syscall_event_drops.threshold: agent.config.capture.event_drops.threshold
falco.syscall_event_drops.rate: agent.config.capture.event_drops.rate
falco.syscall_event_drops.max_burst: agent.config.capture.event_drops.max_burst
falco.syscall_event_drops.simulate_drops: {"false": "", else: "- not supported"}
falco.append_output: "- add fields to the output of rules in `customRules`"
falco.load_plugins: "- set `agent.config.kubernetes_audit` for audit events; other plugins are not supported"
falco.plugins: "- set `agent.config.kubernetes_audit` for audit events; other plugins are not supported"
falco.log_level: "- set RUST_LOG in `agent.env`"
falco.engine: ""
falco.metrics.output_rule: {"false": "", else: "- the agent serves its metrics on port 8765, and takes no snapshots"}
falco.metrics.output_file: "- the agent serves its metrics on port 8765, and takes no snapshots"
falco.metrics.else: ""
falco.webserver.enabled: ""
falco.webserver.prometheus_metrics_enabled: ""
falco.webserver.else: "- the agent serves its probes and metrics on port 8765"
falco.watch_config_files: ""
falco.config_files: "- set `agent.config`"
falco.capture: "- use `tiercel-agent record`"
falco.time_format_iso_8601: {"false": "", else: "- not supported"}
falco.buffer_format_base64: "- not supported"
falco.buffered_outputs: ""
falco.outputs_queue: ""
falco.outputs: ""
falco.output_timeout: ""
falco.log_stderr: ""
falco.log_syslog: ""
falco.libs_logger: ""
falco.falco_libs: ""
falco.base_syscalls: "- the agent captures the system calls that its rules need"
falco.plugins_hostinfo: ""
falco.syscall_event_timeouts: ""
falco.syscall_buf_size_preset: "- set `agent.config.capture.ring_buffer_size`"
falco.syscall_drop_failed_exit: ""
falco.modern_bpf: ""
falco.metadata_download: ""
falco.container_engines: "- set `agent.config.containers.sockets`"
falco.static_fields: "- add fields to the output of rules in `customRules`"

# Notifications. `falcosidekick.config` is converted by `tiercelctl config import`, `webui.user` and the host of
# the ingress by the templates.
falcosidekick.enabled: ""
falcosidekick.config: ""
falcosidekick.replicaCount: ""
falcosidekick.webui.enabled: ""
falcosidekick.webui.user: ""
falcosidekick.webui.redis: ""
falcosidekick.webui.ingress.enabled: ingress.enabled
falcosidekick.webui.ingress.ingressClassName: ingress.className
falcosidekick.webui.ingress.annotations: ingress.annotations
falcosidekick.webui.ingress.hosts: ""
falcosidekick.webui.ingress.tls: ""
falcosidekick.webui.ingress.else: "- set `ingress`"
falcosidekick.webui.else: "- the web UI belongs to the aggregators; set `aggregator`"
falcosidekick.else: "- the aggregators replace falcosidekick; set `aggregator`"
responseActions.enabled: {"false": "", else: "- not supported"}
falcotalon: "- not supported"
falco-talon: "- not supported"

# Rules and monitoring.
falcoctl: "- the rules are part of the agent; add others to `customRules`, or use `tiercelctl rules push falco-rules:5`"
metrics.outputRule: {"false": "", else: "- the agent serves its metrics on port 8765, and takes no snapshots"}
metrics.outputFile: "- the agent serves its metrics on port 8765, and takes no snapshots"
metrics.else: ""
serviceMonitor.create: monitoring.serviceMonitor.enabled
serviceMonitor.labels: monitoring.serviceMonitor.labels
serviceMonitor.interval: monitoring.serviceMonitor.interval
serviceMonitor.relabelings: monitoring.serviceMonitor.relabelings
serviceMonitor.scrapeTimeout: monitoring.serviceMonitor.scrapeTimeout
serviceMonitor.path: ""
serviceMonitor.endpointPort: ""
serviceMonitor.scheme: {http: "", else: "- create your own ServiceMonitor"}
serviceMonitor.selector: "- create your own ServiceMonitor"
serviceMonitor.targetLabels: "- create your own ServiceMonitor"
serviceMonitor.tlsConfig: "- create your own ServiceMonitor"
serviceMonitor.metricRelabelings: "- create your own ServiceMonitor"
grafana.dashboards.enabled: monitoring.dashboards.enabled
grafana.else: "- set `monitoring.dashboards`"
