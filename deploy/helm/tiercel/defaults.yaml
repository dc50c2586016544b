# Values of Falco's chart are accepted too: `tiercelctl cluster doctor` shows those without effect. See docs/tutorials/falco-kubernetes.md.

# The images REGISTRY/tiercel-agent and REGISTRY/tiercel-aggregator. The default tag is the version of the chart, and
# in a release also the digest.
# `localhost` is for images of `make packages` that were imported on each node.
images:
  # Registry of both images, with a path if it needs one.
  registry: localhost
  # Tag of both images.
  tag: ""
  # Pods run only on these nodes.
  architectures: [amd64]
  # When Kubernetes pulls the images.
  pullPolicy: IfNotPresent
# Secrets for the registry, each as {name: NAME}.
imagePullSecrets: []

# Prefix of all names. Default: the name of the release.
fullnameOverride: ""
# Namespace of all objects. Default: that of the release.
namespaceOverride: ""
# For log pipelines and policies that select Falco's pods: the agents get this label `app.kubernetes.io/name` and the container name
# `falco`, and only they print alerts. Default: `falco` with values of Falco's chart, or if the name of the release contains `falco`.
falcoName: ""

# `builtin`; `falco` for only the rules of the Falco project, which agents pull from ghcr.io (see `rules.pull` in agent.yaml); or `both`.
# `auto` is `both` if there are `customRules` or other values of Falco's chart, and otherwise `builtin`.
rules: auto

# Rule files by name, loaded after these:
#   customRules:
#     shop.yaml: |-
#       - rule: ...
customRules: {}

# Keys from `tiercelctl rules keygen`. Agents then accept rule bundles, which replace the rules above, and read the labels
# of their nodes. See docs/tasks/fleet-rules.md.
ruleBundles: {publicKeys: []}

# Lets agents kill, pause and isolate. It gives them the capability KILL and a writable mount of the cgroups. What they may do is in
# `agent.config.response`; by default they only record dry runs. See docs/tasks/response.md.
response: {enabled: false}

# One on each node.
agent:
  # Keys of agent.yaml, such as {outputs: {stdout: {format: json}}}.
  config: {}
  # 30 MiB are used on an idle node. There is no CPU limit, because a throttled agent drops events.
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 512Mi}
  # The security context of the agent's container. Keys that you do not set keep these defaults, and a list replaces the default.
  securityContext:
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
    capabilities:
      drop: [ALL]
      # docs/tasks/chart.md says what each capability is for. Only Linux 5.10 and older need SYS_RESOURCE.
      add: [BPF, PERFMON, NET_ADMIN, SYS_PTRACE, DAC_READ_SEARCH, DAC_OVERRIDE, SYS_CHROOT, SYS_RESOURCE]
    # Other types of SELinux, and the default profile of AppArmor, deny access to the host.
    seLinuxOptions: {type: spc_t}
    appArmorProfile: {type: Unconfined}
  # Tolerations of the pods.
  tolerations: [{operator: Exists}]
  # Labels that a node must have.
  nodeSelector: {}
  # Affinity of the pods.
  affinity: {}
  # Default: a class of the chart, with which the agent also starts on full nodes.
  priorityClassName: ""
  # How the DaemonSet replaces its pods.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 10%}}
  # Further annotations of the pods.
  podAnnotations: {}
  # Further labels of the pods.
  podLabels: {}
  # Further environment variables of the container.
  env: []
  # Further sources of environment variables.
  envFrom: []
  # Further volumes of the pods.
  volumes: []
  # Further mounts of the container.
  volumeMounts: []
  # Further Services, each with `name` and the keys of `spec`.
  services: []

# The members of the cluster, which store alerts and send notifications.
aggregator:
  # 1, 3 or 5; three tolerate the failure of one. Before you reduce it, remove members from the cluster.
  replicas: 3
  # Keys of aggregator.yaml, such as `route` and `receivers`. By default, the leader prints notifications, except with `falcoName`.
  config: {}
  # Secret whose files are in /etc/tiercel/secrets, for keys such as `url_file`. Default: NAME-receivers, which you can create
  # at any time.
  secretName: ""
  # Storage class and size of the volume of each aggregator. Without volumes, `enabled: false`, a deleted pod cannot rejoin
  # its cluster: use this only for a trial with one replica.
  persistence: {enabled: true, storageClassName: "", size: 10Gi}
  # Requests and limits of the container.
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
  # Tolerations of the pods.
  tolerations: []
  # Labels that a node must have.
  nodeSelector: {}
  # Affinity of the pods.
  affinity: {}
  # Priority class of the pods.
  priorityClassName: ""
  # Further annotations of the pods.
  podAnnotations: {}
  # Further labels of the pods.
  podLabels: {}
  # For identities of cloud providers.
  serviceAccountAnnotations: {}
  # Further environment variables of the container.
  env: []
  # Further volumes of the pods.
  volumes: []
  # Further mounts of the container.
  volumeMounts: []
  # Service of the web UI, of the REST API and of the input for Falco.
  service: {type: ClusterIP, annotations: {}}

# A Service of the HTTP input with the name of falcosidekick, for its other senders.
sidekickService:
  # Creates the Service. The HTTP input then needs no token, unless `aggregator.service` is reachable from outside of the cluster.
  enabled: false
  # Name of the Service. Default: RELEASE-falcosidekick.
  name: ""
  # Type of the Service.
  type: ClusterIP
  # Port of the Service.
  port: 2801
  # Annotations of the Service.
  annotations: {}
  # Accept only senders with the token `http-input-token` of the Secret NAME-aggregator.
  requireToken: false

# A Service of only the web UI, with the name of falcosidekick-ui: RELEASE-falcosidekick-ui.
uiService: {enabled: false, type: ClusterIP, port: 2802, nodePort: 30282, annotations: {}}

# The web UI behind a proxy that ends TLS, which logins need.
ingress:
  # Creates an Ingress for the path / of the host.
  enabled: false
  # Class of the Ingress.
  className: ""
  # Host name, also for the links in notifications. With a wildcard, set `aggregator.config.external_url` for links.
  host: ""
  # Annotations of the Ingress.
  annotations: {}
  # Secret with the certificate for the host.
  tlsSecretName: ""
# The same with the Gateway API.
httpRoute: {enabled: false, parentRefs: [], host: ""}

# A job creates the CA and all certificates as Secrets, and renews them. With `create: false`, these Secrets must exist.
certificates: {create: true, trustDomain: tiercel}

# Certificates of Falco's gRPC API on port 5060 of the agents, in PEM, or a Secret with ca.crt, server.crt and server.key.
# They are in /etc/falco/certs, and those for `falco.http_output.mtls` in its directory `client`.
certs: {existingSecret: "", ca: {crt: ""}, server: {crt: "", key: ""}, existingClientSecret: "", client: {crt: "", key: ""}}

# Both lists contain peers, as in `from` of a NetworkPolicy. An empty list admits all.
networkPolicy:
  # Creates a NetworkPolicy for the agents, and one for the aggregators.
  enabled: true
  # The peers that can reach the web UI without TLS.
  proxies: []
  # The peers that can read /metrics of agents and aggregators, which shows an intruder whether a rule has matched.
  # The input for Falco's `http_output` has the same port, so add its senders too.
  scrapers: []

# For the Prometheus Operator and the sidecar of Grafana. `labels` are those that they select.
monitoring:
  # Also accepts `scrapeTimeout`.
  serviceMonitor: {enabled: false, labels: {}, interval: 30s, relabelings: []}
  # `runbookUrl` is where you publish this chapter of the manual.
  prometheusRule: {enabled: false, labels: {}, runbookUrl: docs/reference/alerts.md}
  # ConfigMaps with the dashboards for Grafana.
  dashboards: {enabled: false, labels: {grafana_dashboard: "1"}, annotations: {}}
