# The workloads for quiet.sh. All of them run real software, except that shell scripts stand in for a
# CSI driver and a CNI installer.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: quiet-reader}
rules:
  - apiGroups: ["", discovery.k8s.io, networking.k8s.io]
    resources: [endpoints, endpointslices, ingressclasses, ingresses, namespaces, nodes, pods, secrets, servicecidrs, services]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: quiet-reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: quiet-reader}
subjects:
  - {kind: ServiceAccount, namespace: kube-system, name: default}
  - {kind: ServiceAccount, namespace: quiet, name: default}
---
# This copy stays in its pod's network namespace, so that it doesn't compete with the node's.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: kube-proxy, namespace: kube-system}
spec:
  selector: {matchLabels: {app: kube-proxy}}
  template:
    metadata: {labels: {app: kube-proxy}}
    spec:
      containers:
        - name: kube-proxy
          image: registry.k8s.io/kube-proxy:quiet
          command: [kube-proxy, --hostname-override=node-1, --conntrack-max-per-core=0,
            --conntrack-tcp-timeout-established=0, --conntrack-tcp-timeout-close-wait=0]
          securityContext: {privileged: true}
          readinessProbe: {httpGet: {path: /healthz, port: 10256}, timeoutSeconds: 10}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: node-driver, namespace: kube-system}
spec:
  selector: {matchLabels: {app: node-driver}}
  template:
    metadata: {labels: {app: node-driver}}
    spec:
      hostNetwork: true
      hostPID: true
      terminationGracePeriodSeconds: 1
      volumes: [{name: plugins, hostPath: {path: /var/lib/quiet-cni, type: DirectoryOrCreate}}]
      initContainers:
        - name: install-cni
          image: localhost/tools:quiet
          command: [cp, /usr/bin/loopback, /opt/cni/bin]
          volumeMounts: [{name: plugins, mountPath: /opt/cni/bin}]
      containers:
        - name: driver
          image: localhost/tools:quiet
          securityContext: {privileged: true}
          command: [sh, -ec]
          args:
            - |
              mkdir -p /staged /published /etc/cni/net.d
              nsenter --target 1 --mount -- test -d /var/lib/kubelet
              while sleep 5; do
                mount --bind /staged /published
                umount /published
                cat /var/run/secrets/kubernetes.io/serviceaccount/token >/etc/cni/net.d/token
              done
          readinessProbe: {exec: {command: [test, -e, /etc/cni/net.d/token]}, timeoutSeconds: 10}
---
# Reading the node's files through a mount needs no declaration.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: node-monitor, namespace: kube-system}
spec:
  selector: {matchLabels: {app: node-monitor}}
  template:
    metadata: {labels: {app: node-monitor}}
    spec:
      hostPID: true
      terminationGracePeriodSeconds: 1
      volumes: [{name: root, hostPath: {path: /}}, {name: logs, hostPath: {path: /var/log}}]
      containers:
        - name: metrics
          image: localhost/servers:quiet
          command: [prometheus-node-exporter, --path.rootfs=/host, --path.procfs=/host/proc, --path.sysfs=/host/sys]
          volumeMounts: [{name: root, mountPath: /host, readOnly: true}]
          readinessProbe: {httpGet: {path: /metrics, port: 9100}, timeoutSeconds: 10}
        - name: logs
          image: localhost/servers:quiet
          command: [sh, -ec]
          args:
            - |
              echo 'module(load="imfile") input(type="imfile" file="/var/log/pods/*/*/*.log" tag="pod")' >/etc/rsyslog.conf
              echo 'if $inputname == "imfile" then /tmp/shipped' >>/etc/rsyslog.conf
              exec rsyslogd -n
          volumeMounts: [{name: logs, mountPath: /var/log, readOnly: true}]
          readinessProbe: {exec: {command: [test, -s, /tmp/shipped]}, timeoutSeconds: 10}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: coredns, namespace: kube-system}
spec:
  selector: {matchLabels: {app: coredns}}
  template:
    metadata: {labels: {app: coredns}}
    spec:
      containers:
        - name: coredns
          image: localhost/servers:quiet
          command: [sh, -ec, 'printf ". {\nready\nkubernetes cluster.local\n}\n" >/etc/Corefile; exec coredns -conf /etc/Corefile']
          readinessProbe: {httpGet: {path: /ready, port: 8181}, timeoutSeconds: 10}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: traefik, namespace: quiet}
spec:
  selector: {matchLabels: {app: traefik}}
  template:
    metadata: {labels: {app: traefik}}
    spec:
      containers:
        - name: traefik
          image: localhost/servers:quiet
          command: [traefik, --ping, --providers.kubernetesingress, --entrypoints.web.address=:80, --global.checknewversion=false]
          readinessProbe: {httpGet: {path: /ping, port: 8080}, timeoutSeconds: 10}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: prometheus, namespace: quiet}
spec:
  selector: {matchLabels: {app: prometheus}}
  template:
    metadata: {labels: {app: prometheus}}
    spec:
      containers:
        - name: prometheus
          image: localhost/servers:quiet
          command: [sh, -ec]
          args:
            - |
              echo 'scrape_configs: [{job_name: pods, kubernetes_sd_configs: [{role: pod, namespaces: {names: [quiet]}}]}]' >prometheus.yml
              exec prometheus
          readinessProbe: {httpGet: {path: /-/ready, port: 9090}, timeoutSeconds: 10}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: quiet}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 3
      volumes: [{name: pages, emptyDir: {}}]
      initContainers:
        - name: render
          image: localhost/tools:quiet
          command: [sh, -ec, 'hostname >/www/index.html']
          volumeMounts: [{name: pages, mountPath: /www}]
      containers:
        - name: httpd
          image: localhost/tools:quiet
          command: [httpd, -f, -p, "8080", -h, /www]
          volumeMounts: [{name: pages, mountPath: /www}]
          readinessProbe: {httpGet: {path: /, port: 8080}, timeoutSeconds: 10}
          livenessProbe: {tcpSocket: {port: 8080}, timeoutSeconds: 10}
        - name: nginx
          image: localhost/servers:quiet
          command: [sh, -ec]
          args:
            - |
              mkdir -p /etc/nginx /var/lib/nginx /var/log/nginx
              echo 'events {} http { server { location / { proxy_pass http://127.0.0.1:8080; } } }' >/etc/nginx/nginx.conf
              exec nginx -g 'daemon off;'
          readinessProbe: {exec: {command: [sh, -c, 'curl -fsS http://127.0.0.1 | grep web']}, timeoutSeconds: 10}
          lifecycle: {preStop: {exec: {command: [sh, -c, 'sleep 1; nginx -s quit']}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis, namespace: quiet}
spec:
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      containers:
        - name: redis
          image: localhost/servers:quiet
          command: [redis-server, --dir, /tmp, --save, "10", "1"]
          securityContext: {runAsUser: 65534}
          readinessProbe: {exec: {command: [redis-cli, incr, probes]}, timeoutSeconds: 10}
---
{apiVersion: v1, kind: Service, metadata: {name: web, namespace: quiet}, spec: {selector: {app: web}, ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: traefik, namespace: quiet}, spec: {selector: {app: traefik}, ports: [{port: 80}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, namespace: quiet}
spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report, namespace: quiet}
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers:
            - name: report
              image: localhost/tools:quiet
              workingDir: /var/run/secrets/kubernetes.io/serviceaccount
              command: [sh, -ec]
              args:
                - |
                  curl -fsS --cacert ca.crt -H "Authorization: Bearer $(cat token)" https://kubernetes.default.svc/api/v1/nodes >/tmp/nodes
                  curl -fsS --max-time 10 http://traefik
