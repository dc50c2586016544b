# An API server audit policy that logs what the built-in audit rules need.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
omitManagedFields: true
rules:
  # Only the response has a generated pod name or the result of a patch.
  - level: RequestResponse
    verbs: [create, update, patch]
    resources:
      - {group: "", resources: [pods, pods/ephemeralcontainers, replicationcontrollers]}
      - {group: apps, resources: [daemonsets, deployments, replicasets, statefulsets]}
      - {group: batch, resources: [cronjobs, jobs]}
  - level: Request
    verbs: [create, update, patch]
    resources:
      - {group: "", resources: [configmaps, serviceaccounts/token]}
      - {group: rbac.authorization.k8s.io}
  - level: Metadata
