# Permissions for agents that read pod metadata from the Kubernetes API (`containers.kubernetes_api` in agent.yaml).
#
#   kubectl apply -f pods-reader.yaml
#
# For agents that run in pods, set `serviceAccountName: tiercel-agent` and `hostPID: true`. With `hostNetwork: true`, also set
# `dnsPolicy: ClusterFirstWithHostNet`. Without host networking, the hostname is the pod name, so set TIERCEL_AGENT__NODE__NAME from
# `fieldRef: {fieldPath: spec.nodeName}`. If the agents share a certificate, add its name to `agents.honor_hostnames` in
# the shared configuration, or every alert will report that name as its `hostname`.
#
# For agents that run directly on the host, create a token with `kubectl -n tiercel create token tiercel-agent --duration=8760h`.
#
# An agent requests only the pods on its own node, but RBAC can't enforce that. The token can read every pod, including any plaintext
# secrets in `env`. It can't read Secret objects.
apiVersion: v1
kind: Namespace
metadata:
  name: tiercel
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: tiercel-agent
  namespace: tiercel
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tiercel-pods-reader
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  # Pod owners. The agent requests only their metadata.
  - {apiGroups: [""], resources: [namespaces, replicationcontrollers], verbs: [get]}
  - {apiGroups: [apps], resources: [deployments, replicasets], verbs: [get]}
  - {apiGroups: [batch], resources: [jobs], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: tiercel-pods-reader
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: tiercel-pods-reader
subjects:
  - kind: ServiceAccount
    name: tiercel-agent
    namespace: tiercel
