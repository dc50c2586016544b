# Rules for Kubernetes audit events: changes of permissions, and access to nodes. They are loaded only if
# `kubernetes_audit` is configured. The audit policy must log the request objects of pods, roles and bindings (level
# Request or RequestResponse). For other resources the level Metadata is sufficient.

- macro: audit_never_true
  condition: (jevt.rawtime = 0)

# Each request is evaluated once, after a successful response.
- macro: audit_succeeded
  condition: (ka.stage = ResponseComplete and ka.response.code startswith 2)

- macro: audit_writes
  condition: (ka.verb in (create, update, patch))

# Controllers of the cluster use these accounts. Their requests are the result of earlier requests by other users.
- macro: audit_by_the_cluster
  condition: (ka.user.name startswith "system:serviceaccount:kube-system:" or ka.user.name startswith "system:node:")

- macro: audit_pod
  condition: (ka.target.resource = pods and not ka.target.subresource exists)

- macro: audit_secret_words
  condition: >
    (ka.req.configmap.obj icontains "password" or ka.req.configmap.obj icontains "passphrase"
    or ka.req.configmap.obj icontains "secret_access_key" or ka.req.configmap.obj icontains "private key")

# Replace this macro to define pods that may be privileged.
- macro: audit_expected_privileged_pod
  condition: (audit_never_true)

- rule: Privileged pod created
  desc: >
    A user created a pod with a privileged container, or added one to a pod. It can take over the node with a single mount.
    False positives: network and storage drivers. Add them to audit_expected_privileged_pod.
    What to do: identify the user and the origin of the image. Delete the pod.
  condition: >
    audit_succeeded
    and ((audit_pod and ka.verb = create and (ka.req.pod.containers.privileged intersects (true) or ka.req.pod.initContainers.privileged intersects (true)))
         or (ka.target.subresource = ephemeralcontainers and audit_writes and ka.req.pod.ephemeralContainers.privileged intersects (true)))
    and not audit_expected_privileged_pod
  output: Privileged pod created | user=%ka.user.name pod=%ka.target.pod.name namespace=%ka.target.namespace images=%ka.req.pod.containers.image sources=%ka.sourceips agent=%ka.useragent
  priority: WARNING
  source: k8s_audit
  tags: [k8s, mitre_privilege_escalation, T1610, T1611]
  examples:
    fires:
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: pods, ka.req.pod.containers.privileged: ['false', 'true'], jevt.rawtime: 5}
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: pods, ka.req.pod.initContainers.privileged: ['true'], jevt.rawtime: 5}
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.verb: patch, ka.target.subresource: ephemeralcontainers, ka.req.pod.ephemeralContainers.privileged: ['true'], jevt.rawtime: 5}
    quiet:
      - {ka.stage: ResponseComplete, ka.response.code: 403, ka.verb: create, ka.target.resource: pods, ka.req.pod.containers.privileged: ['true'], jevt.rawtime: 5}
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: pods, ka.req.pod.containers.privileged: ['false'], jevt.rawtime: 5}

- list: audit_node_paths
  items: [/, /etc, /root, /proc, /var/lib/kubelet, /etc/kubernetes, /var/run/docker.sock, /run/containerd/containerd.sock]

- macro: audit_expected_node_pod
  condition: (audit_never_true)

- rule: Pod with access to its node created
  desc: >
    A user created a pod that uses namespaces of its node or mounts paths that control the node.
    False positives: node agents, including this one. Add them to audit_expected_node_pod.
    What to do: check the mounts, the user and the origin of the image. Delete the pod if it is not expected.
  condition: >
    audit_succeeded and audit_pod and ka.verb = create
    and (ka.req.pod.host_pid = true or ka.req.pod.host_ipc = true or ka.req.pod.host_network = true
    or ka.req.pod.volumes.hostpath intersects (audit_node_paths))
    and not audit_by_the_cluster and not audit_expected_node_pod
  output: Pod with access to its node created | user=%ka.user.name pod=%ka.target.pod.name namespace=%ka.target.namespace pid=%ka.req.pod.host_pid ipc=%ka.req.pod.host_ipc network=%ka.req.pod.host_network paths=%ka.req.pod.volumes.hostpath images=%ka.req.pod.containers.image sources=%ka.sourceips
  priority: WARNING
  source: k8s_audit
  tags: [k8s, mitre_privilege_escalation, T1611]
  examples:
    fires:
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: pods, ka.user.name: mallory, ka.req.pod.host_pid: 'true', jevt.rawtime: 5}
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: pods, ka.user.name: mallory, ka.req.pod.volumes.hostpath: [/data, /etc/kubernetes], jevt.rawtime: 5}
    quiet:
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: pods, ka.user.name: 'system:serviceaccount:kube-system:daemon-set-controller', ka.req.pod.host_network: 'true', jevt.rawtime: 5}

- macro: audit_expected_shell
  condition: (audit_never_true)

- rule: Command run in a pod
  desc: >
    A user ran a command in a running pod or attached to it. The alert is sent when the session starts.
    False positives: operators. Add them to audit_expected_shell.
    What to do: check whether the user is on duty. The events of the node show which commands were run.
  condition: >
    ka.stage in (ResponseStarted, ResponseComplete) and ka.target.resource = pods
    and ka.target.subresource in (exec, attach, ephemeralcontainers) and ka.verb in (create, get, update, patch)
    and not ka.response.code startswith 4 and not (ka.stage = ResponseComplete and ka.response.code = 101)
    and not audit_expected_shell
  output: Command run in a pod | user=%ka.user.name pod=%ka.target.name namespace=%ka.target.namespace action=%ka.target.subresource command=%ka.uri.param[command] sources=%ka.sourceips agent=%ka.useragent
  priority: NOTICE
  source: k8s_audit
  tags: [k8s, mitre_execution, T1609]
  examples:
    fires:
      - {ka.stage: ResponseStarted, ka.response.code: 101, ka.verb: create, ka.target.resource: pods, ka.target.subresource: exec, jevt.rawtime: 5}
    quiet:
      - {ka.stage: ResponseComplete, ka.response.code: 101, ka.verb: create, ka.target.resource: pods, ka.target.subresource: exec, jevt.rawtime: 5}
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.verb: get, ka.target.resource: pods, ka.target.subresource: log, jevt.rawtime: 5}

- rule: Role cluster-admin granted
  desc: >
    A binding grants the role cluster-admin, which has all permissions in the cluster.
    False positives: installers and operators with excessive permissions.
    What to do: ask the user who created the binding. If it is not expected, delete it and check all requests of its
    subjects.
  condition: >
    audit_succeeded and audit_writes and ka.target.resource in (clusterrolebindings, rolebindings)
    and ka.req.binding.role = cluster-admin
  output: Role cluster-admin granted | user=%ka.user.name binding=%ka.target.name subjects=%ka.req.binding.subjects verb=%ka.verb sources=%ka.sourceips
  priority: CRITICAL
  source: k8s_audit
  tags: [k8s, mitre_persistence, mitre_privilege_escalation, T1098]
  examples:
    fires:
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: clusterrolebindings, ka.req.binding.role: cluster-admin}
    quiet:
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: clusterrolebindings, ka.req.binding.role: view}

- rule: Role with wildcard permissions created
  desc: >
    A role was created that allows all verbs or all resources. Its subjects can obtain further permissions.
    False positives: operators with excessive permissions.
    What to do: restrict the role to the permissions that it needs.
  condition: >
    audit_succeeded and audit_writes and ka.target.resource in (roles, clusterroles)
    and (ka.req.role.rules.verbs intersects ("*") or ka.req.role.rules.resources intersects ("*"))
    and not audit_by_the_cluster
  output: Role with wildcard permissions created | user=%ka.user.name role=%ka.target.name namespace=%ka.target.namespace rules=%ka.req.role.rules
  priority: WARNING
  source: k8s_audit
  tags: [k8s, mitre_privilege_escalation, T1098]
  examples:
    fires:
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: clusterroles, ka.user.name: mallory, ka.req.role.rules.verbs: [get, '*']}
    quiet:
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: clusterroles, ka.user.name: mallory, ka.req.role.rules.verbs: [get]}

- rule: Secret stored in a config map
  desc: >
    A config map contains text that looks like a password or a private key. More users can read config maps than
    secrets.
    False positives: settings for passwords, for example their minimum length.
    What to do: store the value in a secret and change it.
  condition: audit_succeeded and audit_writes and ka.target.resource = configmaps and audit_secret_words
  output: Secret stored in a config map | user=%ka.user.name configmap=%ka.target.name namespace=%ka.target.namespace verb=%ka.verb
  priority: NOTICE
  source: k8s_audit
  tags: [k8s, mitre_credential_access, T1552]
  examples:
    fires:
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.verb: patch, ka.target.resource: configmaps, ka.req.configmap.obj: '{"db":"DB_PASSWORD=x"}'}
    quiet:
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.verb: patch, ka.target.resource: configmaps, ka.req.configmap.obj: '{"db":"host=x"}'}

- rule: Anonymous request allowed
  desc: >
    The API server accepted a request without credentials for a path other than health checks.
    False positives: cluster-info of kubeadm, and monitoring systems that request the version.
    What to do: check the path. Disable anonymous access or restrict its permissions.
  condition: >
    audit_succeeded and ka.user.name = "system:anonymous"
    and not (ka.uri startswith /healthz or ka.uri startswith /livez or ka.uri startswith /readyz or ka.uri startswith /version)
  output: Anonymous request allowed | verb=%ka.verb uri=%ka.uri reason=%ka.auth.reason sources=%ka.sourceips agent=%ka.useragent
  priority: WARNING
  source: k8s_audit
  tags: [k8s, mitre_initial_access, T1190]
  examples:
    fires:
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.user.name: 'system:anonymous', ka.verb: list, ka.uri: /api/v1/secrets}
    quiet:
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.user.name: 'system:anonymous', ka.verb: get, ka.uri: '/livez?verbose'}
      - {ka.stage: ResponseComplete, ka.response.code: 403, ka.user.name: 'system:anonymous', ka.verb: list, ka.uri: /api/v1/secrets}
