# Realistic chart values, keyed by use case.
defaults: {}
quickstart: {tty: true, driver: {kind: modern_ebpf}, falcosidekick: {enabled: true, webui: {enabled: true}}}
gRPC with certificates:
  ebpf: {enabled: true}
  certs: {ca: {crt: PEM}, server: {crt: PEM, key: PEM}}
  falco: {grpc: {enabled: true, unixSocketPath: ""}, grpc_output: {enabled: true}}
  falcosidekick: {enabled: true, webui: {enabled: true, user: "admin:admin"}}
alerts to Slack and Alertmanager:
  falco: {json_output: true, priority: notice}
  falcosidekick:
    enabled: true
    replicaCount: 1
    config:
      customfields: "cluster:production,region:eu"
      slack: {webhookurl: https://hooks.slack.com/services/T0/B0/x, minimumpriority: warning}
      alertmanager: {hostport: http://alertmanager.monitoring:9093}
existing Secret:
  falcosidekick: {enabled: true, config: {existingSecret: falcosidekick-env}}
k3s:
  collectors: {docker: {enabled: false}, crio: {enabled: false}, containerd: {enabled: true, socket: /run/k3s/containerd/containerd.sock}}
  nodeSelector: {kubernetes.io/os: linux}
custom rules and exceptions:
  customRules:
    exceptions.yaml: |-
      - macro: user_known_package_manager_in_container
        condition: (container.image.repository = docker.io/library/builder)
    shop.yaml: |-
      - list: shop_images
        items: [registry.example.org/shop]
  falco: {rules_files: [/etc/falco/falco_rules.yaml, /etc/falco/rules.d], rule_matching: all}
all nodes with limits:
  resources: {requests: {cpu: 200m, memory: 512Mi}, limits: {cpu: "2", memory: 2Gi}}
  tolerations: [{operator: Exists}]
  podPriorityClassName: system-node-critical
  podAnnotations: {linkerd.io/inject: disabled}
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchExpressions: [{key: type, operator: NotIn, values: [virtual-kubelet]}]}]
Prometheus and Grafana:
  metrics: {enabled: true, interval: 15m, outputRule: false}
  serviceMonitor: {create: true, labels: {release: kube-prometheus-stack}, interval: 30s, endpointPort: metrics}
  grafana: {dashboards: {enabled: true, configMaps: {falco: {folder: security}}}}
air-gapped:
  image: {registry: registry.example.org, repository: falcosecurity/falco, tag: 0.43.0, pullSecrets: [{name: registry}]}
  falcoctl: {artifact: {install: {enabled: false}, follow: {enabled: false}}}
  extra: {env: [{name: HTTPS_PROXY, value: "http://proxy.example.org:3128"}]}
  mounts:
    volumes: [{name: extra, emptyDir: {}}]
    volumeMounts: [{name: extra, mountPath: /extra}]
web UI behind an ingress:
  falcosidekick:
    enabled: true
    webui:
      enabled: true
      redis: {storageEnabled: false}
      ingress:
        enabled: true
        ingressClassName: nginx
        annotations: {cert-manager.io/cluster-issuer: letsencrypt}
        hosts: [{host: falco.example.org, paths: [{path: /}]}]
        tls: [{secretName: falco-tls, hosts: [falco.example.org]}]
agent outputs:
  falco:
    stdout_output: {enabled: false}
    file_output: {enabled: true, keep_alive: false, filename: /var/lib/tiercel/alerts.json}
    http_output: {enabled: true, url: "http://collector.logging:8080/falco"}
    syscall_event_drops: {actions: [log, alert], rate: 0.1, max_burst: 10, threshold: 0.1}
metadata from the API server: {collectors: {kubernetes: {enabled: true}}, responseActions: {enabled: false}, services: null}
copied from older chart versions:
  mounts: {enforceProcMount: false}
  falcotalon: {enabled: false}
  falco: {syscall_buf_size_preset: 4, metadata_download: {max_mb: 100}, container_engines: {docker: {enabled: false}}}
native Tiercel values:
  agent: {config: {kubernetes_audit: {webhook: {listen: "0.0.0.0:9765", allow_unauthenticated: true}}}}
  aggregator:
    replicas: 1
    persistence: {enabled: false}
    secretName: receivers
    config: {route: {receiver: chat}, receivers: [{name: chat, slack: {url_file: /etc/tiercel/secrets/slack}}]}
  certificates: {create: false}
  ruleBundles: {publicKeys: [AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=]}
  httpRoute: {enabled: true, host: tiercel.example.org, parentRefs: [{name: gateway}]}
  monitoring: {prometheusRule: {enabled: true}, serviceMonitor: {enabled: true}}
audit logs:
  agent: {env: [{name: HTTPS_PROXY, value: "http://proxy.example.org:3128"}]}
  audit: {enabled: true, secretName: audit-token, tlsSecretName: audit-tls, service: {type: LoadBalancer}}
agents only:
  agent: {config: {uplink: {aggregators: ["tiercel.example.org:5050"], join: {server: "tiercel.example.org:2802"}}}}
  aggregator: {replicas: 0}
  monitoring: {serviceMonitor: {enabled: true}}
