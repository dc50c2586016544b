# Permissions for agents that read pod metadata from the Kubernetes API (`containers.kubernetes_api` in agent.yaml).
#
#   kubectl apply -f pods-reader.yaml
#
# Agents in pods: set `serviceAccountName: tiercel-agent` and `hostPID: true`. With `hostNetwork: true`, also set
# `dnsPolicy: ClusterFirstWithHostNet`; without it, set TIERCEL_AGENT__NODE__NAME from
# `fieldRef: {fieldPath: spec.nodeName}`, because the host name is that of the pod.
# If the agents share a certificate, add its name to `agents.honor_hostnames` in aggregator.yaml: otherwise all alerts have
# this name as `hostname`.
#
# Agents outside of pods: create a token with `kubectl -n tiercel create token tiercel-agent --duration=8760h`.
#
# An agent requests only the pods of its own node, but RBAC cannot enforce this: the token can read all pods, including
# secrets that were written as plain text into `env`. Secret objects cannot be read.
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
  # The owners of pods. The agent requests only their metadata.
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
