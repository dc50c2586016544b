# Each case lists chart values and the substrings expected in a rendered object, a daemon's configuration or Helm's error. A `not`
# prefix means that the substring must be absent.
- {values: {aggregatr: {replicas: 1}}, error: ["unknown value aggregatr; did you mean aggregator?"]}
- {values: {agent: {toleration: []}}, error: [toleration]}
- {values: {aggregator: {replicas: 2}}, error: ["must be one of 0, 1, 3, 5"]}
- {values: {falco: {load_plugins: [json, cloudtrail]}}, error: [cloudtrail is not supported]}
- {values: {driver: {kind: gvisor}}, error: [gVisor]}
- {values: {responseActions: {enabled: true}}, error: [response.enabled, Talon as a receiver]}
- {values: {agent: {config: {response: {mode: enforce}}}}, error: [requires response.enabled]}
- values: {response: {enabled: true}, agent: {config: {response: {protect: {namespaces: [bank]}}}}}
  agent: ["namespaces: [bank, falco]"]
  DaemonSet/falco-agent: [KILL]
- values: {falco: {httpOutput: {enabled: true}, grpc: {enabeld: true}}, tolerationz: [a], rbac: {create: false}}
  aggregator: ["falco.httpOutput: unknown value; did you mean http_output?", "did you mean enabled?", "did you mean tolerations?", its own service accounts]
- {values: {falco: {grpc: null}, falcosidekick: null}, aggregator: ["notes: []"]}
- values: {}
  agent: ["builtin: true", "artifacts: ['falco-rules:5']", "kubernetes_api: {enabled: true}", "server: 'falco.falco.svc:2802'", "listen: '[::]:8765'"]
  aggregator: [not 0.0.0.0, not api_http]
  DaemonSet/falco-agent: [not initContainers, not KILL, "values: [linux]", "values: [fargate]"]
  Service/falco: ["prometheus.io/scrape: 'true'"]
- values: {customRules: {a.yaml: "[]"}}
  agent: ["artifacts: ['falco-rules:5']", "builtin: true", "files: [/etc/tiercel/config/own-pods.yaml, /etc/tiercel/rules.d]"]
- {values: {enabled: true}, agent: ["builtin: true"]}
- {values: {rules: falco, tty: true}, agent: ["artifacts: ['falco-rules:5']", "builtin: false"]}
- {values: {rules: builtin, tty: true, customRules: {a.yaml: "[]"}}, agent: ["builtin: true", not pull]}
- values:
    customRules: {a.yaml: "[]"}
    falco:
      rules_files: [/etc/falco/falco_rules.yaml, /etc/falco/falco-incubating_rules.yaml, /etc/falco/rules.d, /custom/b.yaml, /no/c.yaml]
      rules: [{disable: {tag: network}}]
      append_output: [{suggested_output: true}, {match: {source: syscall}, extra_output: on %evt.cpu, extra_fields: [proc.cwd, {a: "%b"}]}]
    mounts: {volumes: [{name: custom, emptyDir: {}}], volumeMounts: [{name: custom, mountPath: /custom}]}
    falcoctl:
      artifact: {follow: {enabled: false}}
      config:
        registry: {auth: {basic: [{registry: r, user: u, password: "p;q"}]}}
        artifact: {install: {refs: ["falco-incubating-rules:6", "r/falco-rules:5", "k8smeta:0.4", "r/plugin/json:0"]}}
  agent:
    - "artifacts: ['r/falco-rules:5', 'falco-incubating-rules:6']"
    - "credentials_file: FILE_WITH_7b226175746873223a7b2272223a7b22757365726e616d65223a2275222c2270617373776f7264223a22703b71227d7d7d, files: [falco_rules.yaml, falco-incubating_rules.yaml], interval: 0s"
    - "files: [/etc/tiercel/config/own-pods.yaml, /etc/tiercel/rules.d, /custom/b.yaml]"
    - "skip_missing: true"
    - "overrides: [{disable: {tag: network}}]"
    - "append_output: [{fields: [proc.cwd], formatted_fields: {a: '%b'}, source: syscall, text: on %evt.cpu}]"
  aggregator: ["falco.rules_files[/no/c.yaml]: path is not on a mounted volume"]
- {values: {customRules: {a.yaml: "[]"}, falco: {rules_files: [/etc/falco/rules.d]}}, agent: ["artifacts: []", "builtin: true"]}
- values:
    driver: {enabled: false}
    services: [{name: k8saudit-webhook, type: NodePort, ports: [{port: 9000, nodePort: 30007}]}]
    falco: {load_plugins: [k8saudit, json], plugins: [{name: k8saudit, open_params: "http://:9000/audit"}]}
  agent: ["webhook: {allow_unauthenticated: true, listen: '[::]:9000', path: /audit}", "source: none"]
  Service/falco-k8saudit-webhook: ["nodePort: 30007", "app.kubernetes.io/component: agent"]
  NetworkPolicy/falco-agent: ["port: 9000"]
- values:
    falcosidekick:
      enabled: true
      webui: {existingSecret: ui}
      config: {existingSecret: chat, slack: {minimumpriority: critical}, loki: {hostport: "http://loki:3100"}, extraEnv: [{name: LOKI_TENANT, value: shop}]}
  variables: {SLACK_WEBHOOKURL: "https://a", FALCOSIDEKICK_UI_USER: "ann:b"}
  aggregator: ["url_file: FILE_WITH_68747470733a2f2f61", "matchers: [priority <= critical], receiver: slack", "http://loki:3100", shop, "admin_name: ann", "notes: []"]
  StatefulSet/falco-aggregator:
    - "sources: [{secret: {name: chat, optional: true}}, {secret: {name: ui, optional: true}}]"
    - the Secret chat is missing or empty
- {values: {falcosidekick: {webui: {redis: {storageClass: fast}}}}, StatefulSet/falco-aggregator: ["storageClassName: fast"]}
- {values: {falcosidekick: {webui: {user: admin}}}, aggregator: ["expected NAME:PASSWORD"]}
- {values: {resources: {requests: {memory: 1Gi}}}, DaemonSet/falco-agent: ["limits: {memory: 1Gi}, requests: {cpu: 100m, memory: 1Gi}"]}
- {values: {resources: {limits: {cpu: null, memory: 2Gi}}}, DaemonSet/falco-agent: ["limits: {memory: 2Gi}"]}
- {values: {tolerations: [{key: a}], agent: {tolerations: [{key: b}]}}, DaemonSet/falco-agent: ["tolerations: [{key: b}, {key: a}]"]}
- {values: {falco: {priority: error}, agent: {config: {rules: {minimum_priority: notice}}}}, agent: ["minimum_priority: notice"]}
- values: {falco: {http_output: {enabled: true, url: "http://falco-falcosidekick:2801/"}}}
  agent: [not falcosidekick]
  aggregator: ["falco.http_output.url: agents send alerts directly to the aggregators"]
- {values: {falco: {http_output: {enabled: true, url: "https://a:b@logs/?c"}}}, agent: ["url: 'https://a:b@logs/?c'"]}
- {values: {collectors: {containerd: {socket: /custom.sock}}}, agent: ["cri: [/custom.sock, /run/containerd/containerd.sock", /run/crio/crio.sock]}
- {values: {falcosidekick: {enabled: true, config: {policyreport: {enabled: true}}}}, ClusterRole/falco-falco-aggregator: [wgpolicyk8s.io]}
- {values: {aggregator: {config: {receivers: [{name: a, policy_report: {}}]}}}, ClusterRole/falco-falco-aggregator: [wgpolicyk8s.io]}
- values: {falcosidekick: {enabled: false, config: {slack: {webhookurl: x}}, webui: {enabled: true}}}
  aggregator: ["`falcosidekick.enabled` is false", not url_file, not api_http]
- values: {falcosidekick: {webui: {ingress: {enabled: true, hosts: [{host: a}], tls: [{hosts: [a]}, {hosts: [b], secretName: b}]}}}}
  Ingress/falco: ["tls: [{hosts: [a]}, {hosts: [b], secretName: b}]", "name: falco-proxy"]
  aggregator: [api_http]
- values: {falcosidekick: {webui: {ingress: {enabled: true, hosts: [{host: a, paths: [{path: "/falco(/|$)(.*)"}]}]}}}}
  error: [uses path /falco, a dedicated host]
- values: {falcosidekick: {webui: {ingress: {enabled: true, hosts: [{host: "*.example.org", paths: [{path: /}]}]}}}}
  Ingress/falco: ["host: '*.example.org'"]
  aggregator: [not external_url]
- {values: {httpRoute: {enabled: true, host: a.example.org}}, aggregator: ["external_url: 'https://a.example.org'"]}
- {values: {falco: {program_output: {enabled: true, program: jq .}}}, aggregator: [jq and curl are not available]}
- values: {monitoring: {prometheusRule: {enabled: true, runbookUrl: "https://wiki/a"}}}
  PrometheusRule/falco: ["runbook_url: 'https://wiki/a#tiercel"]
- values: {falcoctl: {config: {artifact: {follow: {refs: ["a/shop-rules:1", "b/shop-rules:1", "b/shop-rules:2"]}}}}}
  agent: ["artifacts: ['falco-rules:5', 'a/shop-rules:1', 'b/shop-rules:1']"]
- values: {falco: {rules_file: [/etc/falco/k8s_audit_rules.yaml], load_plugins: [k8saudit], plugins: [{name: k8saudit, open_params: "file:///a.log"}]}}
  agent: ["artifacts: ['k8saudit-rules:0']", "file: /a.log"]
- {values: {falcoctl: {artifact: {install: {enabled: false}, follow: {enabled: false}}}}, aggregator: [air-gapped.md]}
- {values: {falco: {rules_files: [/etc/falco/rules.d]}}, aggregator: [using the built-in rules]}
- {values: {falcosidekick: {enabled: true}, falco: {http_output: {url: "https://siem/"}}}, agent: ["url: 'https://siem/'"]}
- values:
    mounts:
      volumes: [{name: a, emptyDir: {}}]
      volumeMounts: [{name: a, mountPath: /ca}, {name: a, mountPath: /host/run}, {name: falco-only, mountPath: /etc/falco}, {name: a, mountPath: /etc/falco/config.d}]
    falcoctl: {artifact: {install: {mounts: {volumeMounts: [{name: a, mountPath: /ca, readOnly: true}]}, env: [{name: FALCOCTL_ARTIFACT_INSTALL_REFS, value: a}]}}}
    extra: {env: [{name: RELEASE, value: "{{ .Release.Name }}"}]}
  DaemonSet/falco-agent: ["not {mountPath: /ca, name: a}", "{mountPath: /ca, name: a, readOnly: true}", "not /host/run, name: a", not falco-only, "{name: RELEASE, value: falco}"]
  agent: ["files: [falco_rules.yaml]"]
  aggregator: [volume not found, "config.d]: use `agent.config` instead", FALCOCTL_ARTIFACT_INSTALL_REFS]
- {values: {customRules: [], service: {a: b}, imageTag: a}, aggregator: [imageTag, service]}
- {values: {agnet: {a: b}}, error: ["did you mean agent?"]}
- {values: {falco: {}, agnet: {a: b}}, error: ["did you mean agent?"]}
- {values: {falco: {}, Aggregatr: {a: b}}, error: ["did you mean aggregator?"]}
- {values: {fullnameOverride: falco-falcosidekick, falcosidekick: {enabled: true}}, error: [two Services would be named falco-falcosidekick]}
- {values: {falco: {grpc: {enabled: true, unixSocketPath: ""}}}, agent: [not 5060]}
- {values: {certs: {existingSecret: a}, falco: {grpc: {enabled: true, bind_address: "0.0.0.0:5061"}}}, agent: ["listen: '[::]:5060'", server.key], aggregator: [the port is always 5060]}
- {values: {falco: {file_output: {enabled: true, filename: /var/log/a}}}, agent: [/var/lib/tiercel/a], aggregator: [path is not on a mounted volume]}
- values: {falcosidekick: {enabled: true, webui: {enabled: false, existingSecret: gone, ingress: {enabled: true, hosts: [{host: a}]}}}}
  aggregator: [not api_http, "`falcosidekick.webui.enabled` is false"]
  StatefulSet/falco-aggregator: [not gone]
- {values: {nodeSelector: {kubernetes.io/arch: arm64}}, error: [images.architectures does not include arm64]}
- {values: {falcosidekick: {webui: {redis: {storageClass: "-"}}}}, StatefulSet/falco-aggregator: ["storageClassName: ''"]}
- values: {falcosidekick: {enabled: true, config: {extraEnv: [{name: SLACK_WEBHOOK_URL, value: "https://a"}, {name: HTTPS_PROXY, value: b}]}}}
  aggregator: ["SLACK_WEBHOOK_URL: unknown variable", not HTTPS_PROXY]
- {values: {falcosidekick: {enabled: true, webui: {enabled: false, user: "ann:b"}}}, aggregator: ["`falcosidekick.webui.enabled` is false"]}
- {values: {falcosidekick: {config: {loki: {hostport: "http://a"}}}}, aggregator: ["falcosidekick.enabled: unlike in Falco, outputs are enabled"]}
- {values: {imageTag: a, aggregator: {config: {notes: [custom note]}}}, aggregator: [custom note, imageTag]}
- values: {falcoctl: {artifact: {install: {args: [--plain-http, "shop-rules:1"]}, follow: {args: [--log-format=json]}}}}
  agent: ["plain_http: true"]
  aggregator: [falcoctl.artifact.install.args, not follow.args]
- values: {}
  arguments: [--kube-version=1.30, --api-versions=security.openshift.io/v1]
  DaemonSet/falco-agent: ["SYS_CHROOT, SYS_RESOURCE], drop: [ALL]", "appArmorProfile: {type: Unconfined}", not container.apparmor]
  SecurityContextConstraints/falco-falco-agent: [SYS_RESOURCE, "allowPrivilegedContainer: false", "seccompProfiles: [runtime/default]"]
- values: {agent: {securityContext: {capabilities: {add: [SYS_ADMIN]}, readOnlyRootFilesystem: false}}}
  arguments: [--api-versions=security.openshift.io/v1]
  DaemonSet/falco-agent: ["capabilities: {add: [SYS_ADMIN], drop: [ALL]}", "readOnlyRootFilesystem: false", spc_t]
  SecurityContextConstraints/falco-falco-agent: ["allowedCapabilities: [SYS_ADMIN]", "readOnlyRootFilesystem: false"]
- values: {agent: {securityContext: {privileged: true}}}
  arguments: [--api-versions=security.openshift.io/v1]
  DaemonSet/falco-agent: ["privileged: true", "allowPrivilegeEscalation: true"]
  SecurityContextConstraints/falco-falco-agent: ["allowPrivilegedContainer: true", "allowPrivilegeEscalation: true"]
- {values: {}, arguments: [--kube-version=1.29], error: [">=1.30.0-0"]}
- values: {agent: {securityContext: {appArmorProfile: {type: Localhost, localhostProfile: custom}}}}
  DaemonSet/falco-agent: ["appArmorProfile: {localhostProfile: custom, type: Localhost}"]
- {values: {agent: {securityContext: {capabilities: {ad: [BPF]}}}}, error: [capabilities]}
- {values: {containerSecurityContext: {privileged: true}}, DaemonSet/falco-agent: ["not privileged: true"], aggregator: [containerSecurityContext]}
# Agents prove their node identity with a service account token instead of a shared secret.
- values: {}
  agent: ["token_file: /etc/tiercel/identity/token"]
  aggregator: ["key_file: /etc/tiercel/certs/agent-ca.key, kubernetes: {audit_service_account: falco/falco-audit, service_account: falco/falco-agent}}"]
  DaemonSet/falco-agent: ["audience: tiercel", "mountPath: /etc/tiercel/identity", "serviceAccountName: falco-agent"]
  StatefulSet/falco-aggregator: ["automountServiceAccountToken: true"]
  ClusterRole/falco-falco-aggregator:
    - "rules: [{apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}, {apiGroups: [''], resources: [nodes], verbs: [get, list]}]}"
- {values: {fullnameOverride: custom, namespaceOverride: security}, aggregator: ["service_account: security/custom-agent"]}
# A missing Secret does not keep a member from starting.
- {values: {aggregator: {secretName: receivers}}, StatefulSet/falco-aggregator: ["optional: true, secretName: receivers"]}
# Any pod can read metrics unless `scrapers` is set.
- values: {}
  NetworkPolicy/falco-agent: ["{ports: [{port: 8765, protocol: TCP}]}", not from]
  NetworkPolicy/falco-aggregator: ["{ports: [{port: http-input, protocol: TCP}, {port: metrics, protocol: TCP}]}"]
- values:
    networkPolicy: {scrapers: [{podSelector: {matchLabels: {app: prometheus}}}]}
    agent: {services: [{name: custom, ports: [{name: a, port: 8765}, {name: b, port: 80, targetPort: metrics}]}]}
  NetworkPolicy/falco-agent:
    - "ingress: [{from: [{podSelector: {matchLabels: {app: prometheus}}}], ports: [{port: 8765, protocol: TCP}]}, {ports: [{port: 5060, protocol: TCP}, {port: 9765, protocol: TCP}]}]"
  NetworkPolicy/falco-aggregator:
    - "ingress: [{ports: [{port: ingest, protocol: TCP}, {port: api, protocol: TCP}]}, {from: [{podSelector: {matchLabels: {app: prometheus}}}], ports: [{port: http-input, protocol: TCP}, {port: metrics, protocol: TCP}]}"
- {values: {networkPolicy: {enabled: false, scrapers: [{podSelector: {}}]}}, error: [has no effect without networkPolicy.enabled]}
# Existing Falco pod selectors and falcosidekick senders keep working. Only the agents print alerts.
- values: {falcosidekick: {enabled: true, service: {annotations: {prometheus.io/scrape: "true", team: a}}}}
  DaemonSet/falco-agent: ["app.kubernetes.io/name: falco", "name: falco, ports:", "not name: tiercel,"]
  Service/falco-falcosidekick: ["port: 2801", "targetPort: http-input", "team: a", not prometheus.io]
  StatefulSet/falco-aggregator: ["app.kubernetes.io/name: tiercel"]
  agent: ["stdout: {enabled: true, format: json}"]
  aggregator: [not stdout, not token_file, "allow_unauthenticated: true"]
- values: {nameOverride: ids, falcosidekick: {enabled: true, fullnameOverride: sidekick, service: {type: NodePort, port: 80}, webui: {enabled: true}}}
  DaemonSet/falco-agent: ["app.kubernetes.io/name: ids", "name: falco, ports:"]
  Service/sidekick: ["port: 80", "type: NodePort"]
  Service/sidekick-ui: ["port: 2802"]
- {values: {tty: true}, release: security, DaemonSet/security-agent: ["app.kubernetes.io/name: falco"], aggregator: [not stdout, http-input-token]}
- {values: {}, release: tiercel, DaemonSet/tiercel-agent: ["app.kubernetes.io/name: tiercel", "name: agent, ports:"], aggregator: [stdout, http-input-token, not allow_unauthenticated]}
# The HTTP input is never more exposed than falcosidekick's was.
- {values: {falcosidekick: {enabled: true, config: {tlsserver: {deploy: true}}}}, aggregator: [http-input-token]}
- {values: {falcosidekick: {enabled: true}, aggregator: {service: {type: LoadBalancer}}}, aggregator: [http-input-token]}
- {values: {falcosidekick: {enabled: true}, sidekickService: {requireToken: true}}, aggregator: [http-input-token]}
- {values: {falcosidekick: {enabled: false}}, aggregator: [http-input-token]}
# Adding the first receiver doesn't require a restart, because its Secret is already mounted.
- {values: {}, StatefulSet/falco-aggregator: ["optional: true, secretName: falco-receivers"]}
- values: {aggregator: {volumes: [{name: custom, emptyDir: {}}], volumeMounts: [{name: custom, mountPath: /etc/tiercel/secrets}]}}
  StatefulSet/falco-aggregator: [not tiercel-secrets]
# Allowing another directory doesn't disallow the imported secrets or the HTTP input token.
- values: {tty: true, aggregator: {config: {directories: {secrets: [/vault/secrets]}}}}
  aggregator: ["secrets: [/etc/tiercel/certs/http-input-token, /etc/tiercel/falco/outputs, /run/tiercel, /vault/secrets]"]
- {values: {extraObjects: ["kind: ["]}, error: ["extraObjects[0]"]}
# Only a release that replaces Falco accepts values that this chart doesn't have.
- {values: {commonAnnotations: {a: b}}, release: tiercel, error: [unknown value commonAnnotations., falcoName=falco]}
- {values: {tolerations: [{key: a}]}, release: tiercel, error: ["did you mean agent.tolerations?"]}
- {values: {tolerations: [{key: a}], falcoName: falco}, release: security, DaemonSet/security-agent: ["tolerations: [{key: a}]"], agent: [falco-rules]}
- {values: {image: {repository: falcosecurity/falco}}, release: security, agent: [falco-rules]}
- {values: {enabled: true, removed: null, global: {a: b}}, release: tiercel, agent: [not pull], aggregator: [stdout]}
# `rules.files` neither drops `customRules` nor loads them twice.
- {values: {rules: builtin, customRules: {a.yaml: "[]"}, agent: {config: {rules: {files: [/team]}}}}, agent: ["files: [/team, /etc/tiercel/rules.d]"]}
- {values: {rules: builtin, tty: true, customRules: {a.yaml: "[]"}, agent: {config: {rules: {files: []}}}}, agent: ["files: [/etc/tiercel/rules.d]"]}
- values: {rules: builtin, customRules: {a.yaml: "[]"}, agent: {config: {rules: {files: [/etc/tiercel/rules.d/, /team]}}}}
  agent: ["files: [/etc/tiercel/rules.d/, /team]"]
- values: {rules: builtin, customRules: {a.yaml: "[]", b.yaml: "[]"}, agent: {config: {rules: {files: [/etc/tiercel/rules.d/b.yaml]}}}}
  agent: ["files: [/etc/tiercel/rules.d/b.yaml, /etc/tiercel/rules.d/a.yaml]"]
# The audit agent shares the agents' rules, but none of their access to the node.
- values:
    audit: {enabled: true, secretName: shipper, config: {rules: {minimum_priority: error}}}
    customRules: {a.yaml: "[]"}
    response: {enabled: true}
    ruleBundles: {publicKeys: [AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=]}
    agent:
      config: {rules: {files: [/team]}, redaction: {patterns: [pin]}}
      volumes: [{name: team, configMap: {name: team}}, {name: logs, hostPath: {path: /var/log}}]
      volumeMounts: [{name: team, mountPath: /team}, {name: logs, mountPath: /logs}]
  audit: ["source: none", "files: [/team, /etc/tiercel/rules.d]", "patterns: [pin]", "kubernetes_labels: false", minimum_priority, bearer_token_file, not response]
  agent: [not minimum_priority, not audit]
  Deployment/falco-audit: ["runAsNonRoot: true", "capabilities: {drop: [ALL]}", "claimName: falco-audit", "mountPath: /team", not hostP, not /logs]
  Service/falco-audit: [not 8765]
- {values: {audit: {enabled: true}}, error: [audit.secretName is required]}
- {values: {audit: {enabled: true, secretName: a, service: {type: NodePort}}}, error: [requires audit.tlsSecretName]}
- values: {clusterName: staging, tty: true, audit: {enabled: true, secretName: a}}
  agent: ["cluster: staging"]
  audit: ["cluster: staging"]
  aggregator: ["cluster: staging"]
# Agents read pods by default.
- {values: {}, release: tiercel, agent: ["kubernetes_api: {enabled: true}"], ClusterRole/falco-tiercel-agent: [pods]}
- values: {agent: {config: {containers: {kubernetes_api: {enabled: false}}}}}
  release: tiercel
  ClusterRole/falco-tiercel-agent: [not pods]
  DaemonSet/tiercel-agent: ["automountServiceAccountToken: false"]
# Falco's rules exempt only this release's own API requests, whichever files the values list.
- values: {namespaceOverride: ids, images: {registry: example.org}, falco: {rules_files: [/etc/falco/falco_rules.yaml]}}
  agent: ["files: [/etc/tiercel/config/own-pods.yaml]"]
  ConfigMap/falco-agent: ['k8s.ns.name = \"ids\"', example.org/tiercel-aggregator]
- {values: {tty: true, agent: {config: {rules: {files: [/team]}}}}, agent: ["files: [/etc/tiercel/config/own-pods.yaml, /team]"]}
# Agent settings are validated, but may be partial.
- {values: {agent: {config: {rules: {file: [/team]}}}}, error: [/agent/config/rules, "'file' not allowed"]}
- {values: {audit: {config: {outputs: {stdout: {format: xml}}}}}, error: [/audit/config/outputs/stdout/format]}
- {values: {agent: {config: {uplink: {tls: {ca_file: /ca.crt}}}}}, agent: ["ca_file: /ca.crt, cert_file:"]}
- {values: {aggregator: {replicas: 0}}, error: [requires agent.config.uplink.aggregators]}
- {values: {customRules: {a.yaml: "[]"}}, release: tiercel, agent: ["files: [/etc/tiercel/rules.d]", not pull]}
