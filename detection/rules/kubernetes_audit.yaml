# Rules for Kubernetes audit events: permission changes and node access. They're loaded only if `kubernetes_audit` is
# configured. The audit policy must log request objects for pods, roles and bindings (the Request or RequestResponse
# level). The Metadata level is enough for other resources.

- macro: audit_never_true
  condition: (jevt.rawtime = 0)

# Each request is evaluated once, after a successful response.
- macro: audit_succeeded
  condition: (ka.stage = ResponseComplete and ka.response.code startswith 2)

- macro: audit_writes
  condition: (ka.verb in (create, update, patch))

# Kubernetes controllers and kubelets use these accounts. Their requests result from earlier requests by other users.
- macro: audit_system_user
  condition: (ka.user.name startswith "system:serviceaccount:kube-system:" or ka.user.name startswith "system:node:")

- macro: audit_pod
  condition: (ka.target.resource = pods and not ka.target.subresource exists)

- macro: audit_configmap_has_credentials
  condition: >
    (ka.req.configmap.obj icontains "password" or ka.req.configmap.obj icontains "passphrase"
    or ka.req.configmap.obj icontains "secret_access_key" or ka.req.configmap.obj icontains "private key")

# Override this macro to allow specific privileged pods.
- macro: audit_expected_privileged_pod
  condition: (audit_never_true)

- rule: Privileged pod created
  desc: >
    A user created a pod with a privileged container, or added one to an existing pod. A privileged container can take
    over its node with a single mount.
    False positives: network and storage drivers. Exclude them with the audit_expected_privileged_pod macro.
    What to do: find out who created the pod and where the image came from. If the pod is unexpected, delete it.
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

- list: audit_sensitive_host_paths
  items: [/, /etc, /root, /proc, /var/lib/kubelet, /etc/kubernetes, /var/run/docker.sock, /run/containerd/containerd.sock]

- macro: audit_expected_host_access_pod
  condition: (audit_never_true)

- rule: Pod created with host access
  desc: >
    A user created a pod that shares host namespaces or mounts host paths that give it control of the node.
    False positives: node agents, including Tiercel's. Exclude them with the audit_expected_host_access_pod macro.
    What to do: check the mounts, the user and where the image came from. If the pod is unexpected, delete it.
  condition: >
    audit_succeeded and audit_pod and ka.verb = create
    and (ka.req.pod.host_pid = true or ka.req.pod.host_ipc = true or ka.req.pod.host_network = true
    or ka.req.pod.volumes.hostpath intersects (audit_sensitive_host_paths))
    and not audit_system_user and not audit_expected_host_access_pod
  output: Pod created with host access | user=%ka.user.name pod=%ka.target.pod.name namespace=%ka.target.namespace pid=%ka.req.pod.host_pid ipc=%ka.req.pod.host_ipc network=%ka.req.pod.host_network paths=%ka.req.pod.volumes.hostpath images=%ka.req.pod.containers.image sources=%ka.sourceips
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
    A user ran a command in a pod, attached to a pod, or added an ephemeral container to a pod. The alert fires when the
    session starts.
    False positives: cluster administrators. Exclude them with the audit_expected_shell macro.
    What to do: check whether the user is on call. The node's events show which commands were run.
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

- rule: Cluster-admin role granted
  desc: >
    A role binding grants the cluster-admin role, which has every permission in the cluster.
    False positives: overprivileged installers and operators.
    What to do: contact the user who created the binding. If it's unexpected, delete it and review every request made by
    its subjects.
  condition: >
    audit_succeeded and audit_writes and ka.target.resource in (clusterrolebindings, rolebindings)
    and ka.req.binding.role = cluster-admin
  output: Cluster-admin role granted | user=%ka.user.name binding=%ka.target.name subjects=%ka.req.binding.subjects verb=%ka.verb sources=%ka.sourceips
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
    A role was created or updated to allow all verbs or all resources. Anyone bound to it can escalate their privileges.
    False positives: overprivileged operators.
    What to do: restrict the role to the permissions that it needs.
  condition: >
    audit_succeeded and audit_writes and ka.target.resource in (roles, clusterroles)
    and (ka.req.role.rules.verbs intersects ("*") or ka.req.role.rules.resources intersects ("*"))
    and not audit_system_user
  output: Role with wildcard permissions created | user=%ka.user.name role=%ka.target.name namespace=%ka.target.namespace rules=%ka.req.role.rules
  priority: WARNING
  source: k8s_audit
  tags: [k8s, mitre_privilege_escalation, T1098]
  examples:
    fires:
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: clusterroles, ka.user.name: mallory, ka.req.role.rules.verbs: [get, '*']}
    quiet:
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: clusterroles, ka.user.name: mallory, ka.req.role.rules.verbs: [get]}

- rule: Secret stored in a ConfigMap
  desc: >
    A ConfigMap contains what looks like a password or private key. ConfigMaps are more widely readable than Secrets.
    False positives: password-related settings, such as a minimum length.
    What to do: move the value to a Secret and rotate it.
  condition: audit_succeeded and audit_writes and ka.target.resource = configmaps and audit_configmap_has_credentials
  output: Secret stored in a ConfigMap | user=%ka.user.name configmap=%ka.target.name namespace=%ka.target.namespace verb=%ka.verb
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
    The API server allowed an unauthenticated request to something other than a health check or version endpoint.
    False positives: requests for kubeadm's cluster-info, and monitoring systems.
    What to do: check the request path. Disable anonymous access or restrict its permissions.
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
