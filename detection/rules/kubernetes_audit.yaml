# Rules for Kubernetes audit events: permission changes, node access and stolen tokens. They're loaded only if `kubernetes_audit` is
# configured. They need the details that deploy/kubernetes/audit-policy.yaml logs.

# Each request is evaluated once, after a successful response.
- macro: audit_succeeded
  condition: (ka.stage = ResponseComplete and ka.response.code startswith 2)

# GitOps tools send dry runs whenever they check for drift. The API server may ignore a padded query.
- macro: audit_writes
  condition: (ka.verb in (create, update, patch) and (not ka.uri.param[dryRun] = All or len(ka.uri) > 2000))

# Kubernetes controllers and kubelets use these accounts. Their requests result from earlier requests by other users.
- macro: audit_system_user
  condition: (ka.user.name startswith "system:serviceaccount:kube-system:" or ka.user.name startswith "system:node:")

# These only copy a pod template, which was evaluated when its author submitted it.
- list: audit_workload_controllers
  items: [
    system:kube-controller-manager, system:serviceaccount:kube-system:cronjob-controller, system:serviceaccount:kube-system:daemon-set-controller,
    system:serviceaccount:kube-system:deployment-controller, system:serviceaccount:kube-system:job-controller, system:serviceaccount:kube-system:replicaset-controller,
    system:serviceaccount:kube-system:replication-controller, system:serviceaccount:kube-system:statefulset-controller
    ]

# A kubelet's record of a static pod. Creating one starts nothing.
- macro: audit_mirror_pod
  condition: (ka.user.name startswith "system:node:" and jevt.value[/requestObject/metadata/annotations/kubernetes.io~1config.mirror] exists)

- macro: audit_pod_written
  condition: (audit_succeeded and audit_writes and ka.target.resource = pods and not ka.user.name in (audit_workload_controllers) and not audit_mirror_pod)

- macro: audit_workload_written
  condition: >
    (audit_succeeded and audit_writes and not ka.target.subresource exists and not ka.user.name in (audit_workload_controllers)
     and ka.target.resource in (cronjobs, daemonsets, deployments, jobs, replicasets, replicationcontrollers, statefulsets))

- macro: audit_configmap_has_credentials
  condition: >
    (ka.req.configmap.obj icontains "password" or ka.req.configmap.obj icontains "passphrase"
    or ka.req.configmap.obj icontains "secret_access_key" or ka.req.configmap.obj icontains "private key")

- rule: Privileged pod created
  desc: >
    A user created or changed a pod with a privileged container, or added one to an existing pod. A privileged container
    can take over its node with a single mount.
    False positives: operators that create their own network or storage pods.
    What to do: find out who created the pod and where the image came from. If the pod is unexpected, delete it.
  condition: >
    audit_pod_written and (not ka.target.subresource exists or ka.target.subresource = ephemeralcontainers)
    and ka.req.workload.privileges intersects (privileged)
  output: Privileged pod created | user=%ka.user.name as=%ka.impuser.name verb=%ka.verb resource=%ka.target.resource pod=%ka.target.pod.name namespace=%ka.target.namespace privileges=%ka.req.workload.privileges paths=%ka.req.workload.host_paths images=%ka.req.workload.images subresource=%ka.target.subresource debuggers=%ka.req.pod.ephemeralContainers.name sources=%ka.sourceips agent=%ka.useragent
  priority: WARNING
  source: k8s_audit
  tags: [k8s, mitre_privilege_escalation, T1610, T1611]
  examples:
    fires:
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: pods, ka.req.workload.privileges: [privileged], ka.user.name: 'system:serviceaccount:kube-system:default'}
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: pods, ka.req.workload.privileges: [privileged], ka.user.name: 'system:node:a'}
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: patch, ka.target.resource: pods, ka.target.subresource: ephemeralcontainers, ka.req.workload.privileges: [privileged]}
    quiet:
      - {ka.stage: ResponseComplete, ka.response.code: 403, ka.verb: create, ka.target.resource: pods, ka.req.workload.privileges: [privileged]}
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: pods, ka.req.workload.privileges: [hostPID]}
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: pods, ka.req.workload.privileges: [privileged], ka.user.name: 'system:serviceaccount:kube-system:daemon-set-controller'}
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: pods, ka.req.workload.privileges: [privileged], ka.user.name: 'system:node:a', 'jevt.value[/requestObject/metadata/annotations/kubernetes.io~1config.mirror]': a}

# Anything in these directories can reveal credentials or run code on the node.
- list: audit_sensitive_host_directories
  items: [
    /bin, /boot, /etc, /home, /lib, /lib64, /proc, /root, /run, /sbin, /sys, /usr, /var/run, /var/spool,
    /var/lib/containerd, /var/lib/containers, /var/lib/docker, /var/lib/etcd, /var/lib/k0s, /var/lib/kubelet, /var/lib/rancher
    ]

- macro: audit_has_host_access
  condition: >
    (ka.req.workload.privileges intersects (hostIPC, hostNetwork, hostPID) or ka.req.workload.host_paths intersects (/, /var, /var/lib)
     or ka.req.workload.host_directories intersects (audit_sensitive_host_directories))

- rule: Pod created with host access
  desc: >
    A user created or changed a pod that shares host namespaces or mounts host paths that give it control of the node.
    False positives: administrators who debug a node.
    What to do: check the mounts, the user and where the image came from. If the pod is unexpected, delete it.
  condition: audit_pod_written and not ka.target.subresource exists and audit_has_host_access
  output: Pod created with host access | user=%ka.user.name as=%ka.impuser.name verb=%ka.verb resource=%ka.target.resource pod=%ka.target.pod.name namespace=%ka.target.namespace privileges=%ka.req.workload.privileges paths=%ka.req.workload.host_paths images=%ka.req.workload.images sources=%ka.sourceips agent=%ka.useragent
  priority: WARNING
  source: k8s_audit
  tags: [k8s, mitre_privilege_escalation, T1611]
  examples:
    fires:
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: pods, ka.user.name: mallory, ka.req.workload.privileges: [hostPID]}
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: pods, ka.user.name: mallory, ka.req.workload.host_directories: [/data, /etc, /etc/kubernetes]}
    quiet:
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: pods, ka.user.name: 'system:serviceaccount:kube-system:daemon-set-controller', ka.req.workload.privileges: [hostNetwork]}

# This rule ignores infrastructure_images, because a workload's author can make a declared image run any command.
- rule: Privileged workload deployed
  desc: >
    A user created or changed a DaemonSet, Deployment, Job or other workload whose pods are privileged, share host
    namespaces or mount sensitive host paths. Such pods can take over their nodes.
    False positives: installing or upgrading a node agent, including Tiercel's. Mark the incident as expected, which
    covers only that user, namespace and set of images.
    What to do: confirm the change with the user. If it's unexpected, delete the workload and inspect its nodes.
  condition: audit_workload_written and (ka.req.workload.privileges intersects (privileged) or audit_has_host_access)
  output: Privileged workload deployed | user=%ka.user.name as=%ka.impuser.name verb=%ka.verb resource=%ka.target.resource name=%ka.target.name namespace=%ka.target.namespace privileges=%ka.req.workload.privileges paths=%ka.req.workload.host_paths images=%ka.req.workload.images sources=%ka.sourceips agent=%ka.useragent
  priority: WARNING
  source: k8s_audit
  tags: [k8s, mitre_privilege_escalation, T1610, T1611]
  examples:
    fires:
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: daemonsets, ka.user.name: mallory, ka.req.workload.privileges: [privileged]}
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: cronjobs, ka.user.name: mallory, ka.req.workload.host_paths: [/]}
    quiet:
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: replicasets, ka.user.name: 'system:serviceaccount:kube-system:deployment-controller', ka.req.workload.privileges: [privileged]}
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: daemonsets, 'ka.uri.param[dryRun]': All, ka.req.workload.privileges: [privileged]}
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: deployments, ka.req.workload.host_paths: [/data]}

- rule: Workload created without audit details
  desc: >
    The audit event for a new pod or workload has no pod spec, so the rules can't tell whether it's privileged. Either
    the audit policy doesn't log the request, or the event was truncated, which an attacker can cause with padding.
    False positives: large workloads on platforms that limit the size of audit events.
    What to do: inspect the workload, and compare your audit policy with the one in the manual.
  condition: >
    (audit_workload_written or (audit_pod_written and not ka.target.subresource exists)) and ka.response.code = 201
    and not ka.req.workload.images exists and not jevt.value[/objectRef/apiGroup] contains .
  output: Workload created without audit details | user=%ka.user.name as=%ka.impuser.name verb=%ka.verb resource=%ka.target.resource name=%ka.target.name namespace=%ka.target.namespace sources=%ka.sourceips
  priority: WARNING
  source: k8s_audit
  tags: [k8s, mitre_execution, T1610]
  examples:
    fires:
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: daemonsets}
    quiet:
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: daemonsets, ka.req.workload.images: nginx}
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: pods, ka.target.subresource: eviction}
      - {ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: jobs, 'jevt.value[/objectRef/apiGroup]': batch.example.org}

- rule: Command run in a pod
  desc: >
    A user ran a command in a pod, attached to a pod, or added an ephemeral container to a pod. The alert fires when the
    session starts, and names the user on the session's incident.
    False positives: cluster administrators. Silence them instead of changing this rule, so that they're still named.
    What to do: check whether the user is on call. The node's events show which commands were run.
  condition: >
    ka.stage in (ResponseStarted, ResponseComplete) and ka.target.resource = pods
    and (ka.target.subresource in (exec, attach) or (ka.target.subresource = ephemeralcontainers and audit_writes))
    and not ka.response.code startswith 4 and not (ka.stage = ResponseComplete and ka.response.code = 101)
  output: Command run in a pod | user=%ka.user.name as=%ka.impuser.name pod=%ka.target.name resource=%ka.target.resource namespace=%ka.target.namespace action=%ka.target.subresource container=%ka.uri.param[container] debug_containers=%ka.req.pod.ephemeralContainers.name command=%ka.req.exec.command code=%ka.response.code sources=%ka.sourceips agent=%ka.useragent
  priority: NOTICE
  source: k8s_audit
  tags: [k8s, mitre_execution, T1609]
  examples:
    fires:
      - {ka.stage: ResponseStarted, ka.response.code: 101, ka.verb: create, ka.target.resource: pods, ka.target.subresource: exec, jevt.rawtime: 5}
    quiet:
      - {ka.stage: ResponseComplete, ka.response.code: 101, ka.verb: create, ka.target.resource: pods, ka.target.subresource: exec, jevt.rawtime: 5}
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.verb: get, ka.target.resource: pods, ka.target.subresource: log, jevt.rawtime: 5}
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.verb: get, ka.target.resource: pods, ka.target.subresource: ephemeralcontainers}
      - {ka.stage: ResponseStarted, ka.response.code: 403, ka.verb: get, ka.target.resource: pods, ka.target.subresource: exec}

- rule: Cluster-admin role granted
  desc: >
    A role binding grants the cluster-admin role, which has every permission in the cluster.
    False positives: overprivileged installers and operators.
    What to do: contact the user who created the binding. If it's unexpected, delete it and review every request made by
    its subjects.
  condition: >
    audit_succeeded and audit_writes and ka.target.resource in (clusterrolebindings, rolebindings)
    and ka.req.binding.role = cluster-admin
    and not ka.user.name = "system:apiserver"
  output: Cluster-admin role granted | user=%ka.user.name as=%ka.impuser.name binding=%ka.target.name namespace=%ka.target.namespace subjects=%ka.req.binding.subjects verb=%ka.verb sources=%ka.sourceips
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
    and not ka.user.name = "system:apiserver"
  output: Role with wildcard permissions created | user=%ka.user.name as=%ka.impuser.name role=%ka.target.name namespace=%ka.target.namespace rules=%ka.req.role.rules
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
  output: Secret stored in a ConfigMap | user=%ka.user.name as=%ka.impuser.name configmap=%ka.target.name namespace=%ka.target.namespace verb=%ka.verb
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
    The API server allowed an unauthenticated request to something other than a health check, the version or the
    cluster-info ConfigMap that joining nodes read.
    False positives: monitoring systems.
    What to do: check the request path. Disable anonymous access or restrict its permissions.
  condition: >
    audit_succeeded and ka.user.name = "system:anonymous"
    and not (ka.uri startswith /healthz or ka.uri startswith /livez or ka.uri startswith /readyz or ka.uri startswith /version)
    and not (ka.verb = get and ka.target.resource = configmaps and ka.target.namespace = kube-public and ka.target.name = cluster-info)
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
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.user.name: 'system:anonymous', ka.verb: get, ka.target.resource: configmaps, ka.target.namespace: kube-public, ka.target.name: cluster-info}

# An event lists the request, then the response's spec, then its status. A patch is evaluated by the resulting spec.
- macro: audit_change_is_cut_off
  condition: >
    (not jevt.value[/responseObject] exists
     or (ka.verb = patch and (jevt.value[/requestObject/spec] exists or jevt.value[/requestObject/0] exists) and not jevt.value[/responseObject/status] exists))

- rule: Audit event truncated
  desc: >
    An audit event was cut off before its result, or within a change to a workload or permissions. An attacker can pad a
    request to hide it from the other rules.
    False positives: large workloads and roles on platforms that limit the size of audit events.
    What to do: inspect the object. If the alert names none, look up the audit ID in the platform's log.
  condition: >
    jevt.value[/annotations/audit.k8s.io~1truncated] = true and ka.stage in (ResponseStarted, ResponseComplete)
    and (not ka.response.code exists
         or (audit_change_is_cut_off
             and (audit_workload_written or (audit_pod_written and not ka.target.subresource = status)
                  or (audit_succeeded and audit_writes and ka.target.resource in (clusterrolebindings, rolebindings))
                  or (audit_succeeded and audit_writes and ka.target.resource in (clusterroles, roles) and not audit_system_user))))
  output: Audit event truncated | user=%ka.user.name as=%ka.impuser.name verb=%ka.verb resource=%ka.target.resource name=%ka.target.name namespace=%ka.target.namespace id=%ka.auditid
  priority: WARNING
  source: k8s_audit
  tags: [k8s, mitre_defense_evasion, T1562]
  examples:
    fires:
      - {'jevt.value[/annotations/audit.k8s.io~1truncated]': 'true', ka.stage: ResponseStarted}
      - {'jevt.value[/annotations/audit.k8s.io~1truncated]': 'true', ka.stage: ResponseComplete, ka.response.code: 201, ka.verb: create, ka.target.resource: clusterrolebindings}
      - {'jevt.value[/annotations/audit.k8s.io~1truncated]': 'true', ka.stage: ResponseComplete, ka.response.code: 200, ka.verb: patch, ka.target.resource: daemonsets, 'jevt.value[/requestObject/spec]': '{}', 'jevt.value[/responseObject]': '{}'}
    quiet:
      - {'jevt.value[/annotations/audit.k8s.io~1truncated]': 'true', ka.stage: ResponseComplete, ka.response.code: 200, ka.verb: update, ka.target.resource: nodes}
      - {'jevt.value[/annotations/audit.k8s.io~1truncated]': 'true', ka.stage: ResponseComplete, ka.response.code: 200, ka.verb: update, ka.target.resource: daemonsets, 'jevt.value[/responseObject]': '{}'}

# ---------------------------------------------------------------------------------------------------------------------
# Stolen service account tokens. Controllers, CI jobs and NAT each explain a single one of these notices, so they add up.

- macro: audit_service_account
  condition: (ka.user.name startswith "system:serviceaccount:")

- macro: audit_kubelet_or_control_plane
  condition: (ka.user.name in (system:apiserver, system:kube-controller-manager) or ka.user.name startswith "system:node:")

# A watch or a tunnel is reported when it starts, and not again when it ends.
- macro: audit_allowed
  condition: ((ka.stage = ResponseStarted and ka.response.code in (101, 200)) or (audit_succeeded and not ka.verb = watch))

# The addresses from which pods reach the API server. Replace them with your pod, node and NAT addresses.
- list: cluster_networks
  items: [private_networks]

- correlation: Pod's token used outside the cluster
  desc: >
    A token that was issued to a pod was used from an address that isn't in cluster_networks.
    False positives: pods that reach a public API endpoint through NAT. Add the gateway to cluster_networks.
    What to do: if the address isn't yours, delete the pod, which revokes its token, and find out how it was stolen.
  within: 1h
  by: [ka.user.pod.uid]
  steps:
    - {condition: ka.user.pod.uid exists and not ka.client.net in (cluster_networks) and ka.client.net exists, count: 1}
  output: Pod's token used outside the cluster | user=%ka.user.name sources=%ka.sourceips agent=%ka.useragent
  priority: NOTICE
  source: k8s_audit
  tags: [k8s, mitre_lateral_movement, T1550.001]
  examples:
    fires:
      - - {ka.user.pod.uid: a, ka.client.net: 203.0.113.9}
    quiet:
      - - {repeat: 2, ka.user.pod.uid: a, ka.client.net: 10.0.0.9}
      - - {repeat: 2, ka.user.name: kim, ka.client.net: 203.0.113.9}

- correlation: Pod's token used from two addresses
  desc: >
    A token that was issued to one pod was used from two addresses.
    False positives: dual-stack pods, and NAT gateways or proxies with several addresses.
    What to do: compare the addresses with those of the pod and its node. If one is neither, delete the pod, which
    revokes its token.
  within: 1h
  by: [ka.user.pod.uid]
  steps:
    - {condition: ka.user.pod.uid exists, count: 2, distinct: ['jevt.value[/sourceIPs]']}
  output: Pod's token used from two addresses | user=%ka.user.name sources=%ka.sourceips agent=%ka.useragent
  priority: NOTICE
  source: k8s_audit
  tags: [k8s, mitre_lateral_movement, T1550.001]
  examples:
    fires:
      - - {repeat: 2, ka.user.pod.uid: a, 'jevt.value[/sourceIPs]': 10.0.0.$n}
    quiet:
      - - {repeat: 2, ka.user.pod.uid: a, 'jevt.value[/sourceIPs]': 10.0.0.1}
      - - {repeat: 2, ka.user.pod.uid: $n, 'jevt.value[/sourceIPs]': 10.0.0.$n}

- correlation: Pod's token used by a command-line client
  desc: >
    A token that was issued to a pod was used with kubectl, curl or wget. Applications use a client library. This is
    only a hint, because a client can claim any name.
    False positives: CI jobs, hooks and startup scripts.
    What to do: check whether the pod runs this program, and whether the address is its own.
  within: 1h
  by: [ka.user.pod.uid]
  steps:
    - {condition: ka.user.pod.uid exists and ka.useragent regex '(kubectl|curl|Wget).*', count: 1}
  output: Pod's token used by a command-line client | user=%ka.user.name sources=%ka.sourceips agent=%ka.useragent
  priority: NOTICE
  source: k8s_audit
  tags: [k8s, mitre_lateral_movement, T1550.001]
  examples:
    fires:
      - - {ka.user.pod.uid: a, ka.useragent: kubectl/v1.34.1}
    quiet:
      - - {repeat: 2, ka.user.pod.uid: a, ka.useragent: coredns/v1.12.0}

- correlation: Service account denied several requests
  desc: >
    A service account was denied three different kinds of request. Attackers try requests to learn what a stolen token
    can do.
    False positives: a new version of a controller whose role is out of date.
    What to do: search the audit log for the account's requests, and check which ones were allowed.
  within: 5m
  by: [ka.user.name]
  steps:
    - {condition: audit_service_account and ka.response.code = 403, count: 3, distinct: [ka.verb, ka.target.resource]}
  output: Service account denied several requests | user=%ka.user.name sources=%ka.sourceips agent=%ka.useragent
  priority: NOTICE
  source: k8s_audit
  tags: [k8s, mitre_discovery, T1613]
  examples:
    fires:
      - - {repeat: 3, ka.user.name: 'system:serviceaccount:shop:web', ka.response.code: 403, ka.verb: list, ka.target.resource: kind$n}
    quiet:
      - - {repeat: 3, ka.user.name: 'system:serviceaccount:shop:web', ka.response.code: 403, ka.verb: list, ka.target.resource: pods}

- rule: Service account listed its permissions
  desc: >
    A service account asked what it's allowed to do, as with kubectl auth can-i --list. An application knows its role.
    False positives: dashboards.
    What to do: search the audit log for the account's next requests.
  condition: audit_succeeded and audit_service_account and ka.target.resource = selfsubjectrulesreviews
  output: Service account listed its permissions | user=%ka.user.name as=%ka.impuser.name sources=%ka.sourceips agent=%ka.useragent
  priority: NOTICE
  source: k8s_audit
  tags: [k8s, mitre_discovery, T1069]
  examples:
    fires:
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.user.name: 'system:serviceaccount:shop:web', ka.target.resource: selfsubjectrulesreviews}
    quiet:
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.user.name: kim, ka.target.resource: selfsubjectrulesreviews}

- rule: Secrets listed
  desc: >
    A user listed or watched the Secrets in a namespace or the whole cluster, which reveals their contents.
    False positives: Helm, ingress controllers and operators.
    What to do: if the user has no reason to, rotate those Secrets.
  condition: >
    audit_allowed and ka.target.resource = secrets and ka.verb in (list, watch) and not ka.target.name exists
    and not ka.user.name in (system:apiserver, system:kube-controller-manager)
  output: Secrets listed | user=%ka.user.name as=%ka.impuser.name verb=%ka.verb resource=%ka.target.resource namespace=%ka.target.namespace sources=%ka.sourceips agent=%ka.useragent
  priority: NOTICE
  source: k8s_audit
  tags: [k8s, mitre_credential_access, T1552.007]
  examples:
    fires:
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.verb: list, ka.target.resource: secrets}
      - {ka.stage: ResponseStarted, ka.response.code: 200, ka.verb: watch, ka.target.resource: secrets}
    quiet:
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.verb: watch, ka.target.resource: secrets}
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.verb: list, ka.target.resource: secrets, ka.target.name: tls}
      - {ka.stage: ResponseComplete, ka.response.code: 403, ka.verb: list, ka.target.resource: secrets}

- rule: Long-lived service account token requested
  desc: >
    A user requested a token that lasts for 100,000 seconds (about a day) or more, or the audit policy doesn't log for
    how long. Attackers do this to keep their access after the pod that they stole a token from is gone.
    False positives: administrators who connect an external system.
    What to do: if the token is unexpected, delete and recreate its service account, which revokes it.
  condition: >
    audit_succeeded and ka.target.resource = serviceaccounts and ka.target.subresource = token and not audit_kubelet_or_control_plane
    and not len(jevt.value[/requestObject/spec/expirationSeconds]) < 6
  output: Long-lived service account token requested | user=%ka.user.name as=%ka.impuser.name account=%ka.target.name namespace=%ka.target.namespace seconds=%jevt.value[/requestObject/spec/expirationSeconds] sources=%ka.sourceips agent=%ka.useragent
  priority: NOTICE
  source: k8s_audit
  tags: [k8s, mitre_persistence, T1098.001]
  examples:
    fires:
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.target.resource: serviceaccounts, ka.target.subresource: token, 'jevt.value[/requestObject/spec/expirationSeconds]': '31536000'}
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.target.resource: serviceaccounts, ka.target.subresource: token}
    quiet:
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.target.resource: serviceaccounts, ka.target.subresource: token, 'jevt.value[/requestObject/spec/expirationSeconds]': '3600'}
      - {ka.stage: ResponseComplete, ka.response.code: 200, ka.target.resource: serviceaccounts, ka.target.subresource: token, ka.user.name: 'system:node:a'}

- rule: Port forwarded to a pod
  desc: >
    A user opened a tunnel to a pod's port, which bypasses network policies.
    False positives: developers and administrators.
    What to do: confirm it with the user. If it's unexpected, assume that the pod's service was accessed.
  condition: audit_allowed and ka.target.resource = pods and ka.target.subresource = portforward
  output: Port forwarded to a pod | user=%ka.user.name as=%ka.impuser.name pod=%ka.target.name resource=%ka.target.resource namespace=%ka.target.namespace action=%ka.target.subresource sources=%ka.sourceips agent=%ka.useragent
  priority: NOTICE
  source: k8s_audit
  tags: [k8s, mitre_lateral_movement, T1572]
  examples:
    fires:
      - {ka.stage: ResponseStarted, ka.response.code: 101, ka.target.resource: pods, ka.target.subresource: portforward}
    quiet:
      - {ka.stage: ResponseComplete, ka.response.code: 101, ka.target.resource: pods, ka.target.subresource: portforward}

# People list Secrets and forward ports every day.
- macro: alert_suggests_stolen_token
  condition: >
    (audit_service_account and alert.priority = Notice
     and alert.tags intersects (mitre_credential_access, mitre_discovery, mitre_lateral_movement, mitre_persistence))

# One request can raise several of these, because where it came from and what it did are separate signs.
- correlation: Service account token may be stolen
  desc: >
    One service account raised notices from three different rules. Each is common on its own, but they rarely occur
    together.
    False positives: dashboards, and CI jobs that administer the cluster.
    What to do: review the incident's other alerts, and their source addresses. If they're unexpected, delete
    the pod that the token was issued to, and undo the account's changes.
  within: 1h
  by: [ka.user.name]
  steps:
    - {condition: alert_suggests_stolen_token, count: 3, distinct: [alert.rule]}
  output: Service account token may be stolen | user=%ka.user.name sources=%ka.sourceips
  priority: WARNING
  source: k8s_audit
  tags: [k8s, escalation]
  examples:
    fires:
      - - {repeat: 3, ka.user.name: 'system:serviceaccount:shop:web', alert.rule: Rule $n, alert.priority: Notice, alert.tags: [mitre_discovery]}
    quiet:
      - - {repeat: 3, ka.user.name: 'system:serviceaccount:shop:web', alert.rule: Rule, alert.priority: Notice, alert.tags: [mitre_discovery]}
      - - {repeat: 3, ka.user.name: kim, alert.rule: Rule $n, alert.priority: Notice, alert.tags: [mitre_discovery]}
