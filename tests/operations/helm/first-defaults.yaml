# values.yaml from the first chart version. `helm upgrade --reuse-values` uses the installed chart's defaults instead of the new ones,
# so templates must work without any value added since. Don't add values here.
images: {registry: docker.io/tiercel, tag: "", pullPolicy: IfNotPresent}
imagePullSecrets: []
fullnameOverride: ""
customRules: {}
agent:
  config: {}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 512Mi}
  tolerations: [{operator: Exists}]
  nodeSelector: {}
  affinity: {}
  priorityClassName: ""
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 10%}}
  podAnnotations: {}
  podLabels: {}
  env: []
  volumes: []
  volumeMounts: []
aggregator:
  replicas: 3
  config: {}
  secretName: ""
  persistence: {enabled: true, storageClassName: "", size: 10Gi}
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
  tolerations: []
  nodeSelector: {}
  affinity: {}
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  serviceAccountAnnotations: {}
  env: []
  volumes: []
  volumeMounts: []
  service: {type: ClusterIP, annotations: {}}
ingress:
  enabled: false
  className: ""
  host: ""
  annotations: {nginx.ingress.kubernetes.io/backend-protocol: HTTPS}
  tls: []
httpRoute: {enabled: false, parentRefs: [], host: ""}
certificates: {create: true, trustDomain: tiercel}
certs: {existingSecret: "", ca: {crt: ""}, server: {crt: "", key: ""}}
networkPolicy: {enabled: true}
monitoring:
  serviceMonitor: {enabled: false, labels: {}, interval: 30s}
  prometheusRule: {enabled: false, labels: {}}
  dashboards: {enabled: false, labels: {grafana_dashboard: "1"}, annotations: {}}
