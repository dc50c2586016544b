{{- include "tiercel.convertFalcoValues" . }}
{{- $name := printf "%s-agent" (include "tiercel.name" .) }}
{{- $labels := include "tiercel.labels" (list "agent" .) }}
{{- $config := mergeOverwrite (include "tiercel.agentConfig" . | fromYaml) .Values.agent.config }}
{{- $grpc := dig "outputs" "grpc" dict $config }}
{{- $readsPods := dig "containers" "kubernetes_api" "enabled" false $config }}
{{- $readsNode := dig "node" "kubernetes_labels" false $config }}
{{- $usesApi := or $readsPods $readsNode }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
data:
  agent.yaml: | {{- toYaml $config | nindent 4 }}
---
{{- with .Values.customRules }}
# Changed rules are used without a restart.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-rules
  labels: {{- $labels | nindent 4 }}
data: {{- toYaml . | nindent 2 }}
---
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
---
{{- if $usesApi }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}
  labels: {{- $labels | nindent 4 }}
rules:
  {{- if $readsPods }}
  - {apiGroups: [""], resources: [pods], verbs: [list, watch]}
  - {apiGroups: [""], resources: [namespaces, replicationcontrollers], verbs: [get]}
  - {apiGroups: [apps], resources: [deployments, replicasets], verbs: [get]}
  - {apiGroups: [batch], resources: [jobs], verbs: [get]}
  {{- end }}
  {{- if $readsNode }}
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}
  labels: {{- $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ .Release.Namespace }}-{{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
---
{{- end }}
{{- if not .Values.agent.priorityClassName }}
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}
  labels: {{- $labels | nindent 4 }}
description: For the Tiercel agent, which has to run on every node.
value: 1000000000
---
{{- end }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "tiercel.selector" (list "agent" .) | nindent 6 }}
  updateStrategy: {{- toYaml .Values.agent.updateStrategy | nindent 4 }}
  template:
    metadata:
      labels: {{- merge (fromYaml $labels) .Values.agent.podLabels | toYaml | nindent 8 }}
      annotations:
        # The agent reads its configuration only at the start.
        checksum/config: {{ toYaml $config | sha256sum }}
        {{- if semverCompare "<1.30-0" .Capabilities.KubeVersion.Version }}
        container.apparmor.security.beta.kubernetes.io/agent: unconfined
        {{- end }}
        {{- with .Values.agent.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: {{ $usesApi }}
      priorityClassName: {{ default (printf "%s-%s" .Release.Namespace $name) .Values.agent.priorityClassName }}
      # The agent reads /proc of all processes, and files of the host through that of init.
      hostPID: true
      terminationGracePeriodSeconds: 20
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      tolerations: {{- toYaml .Values.agent.tolerations | nindent 8 }}
      nodeSelector: {{- toYaml .Values.agent.nodeSelector | nindent 8 }}
      affinity: {{- toYaml .Values.agent.affinity | nindent 8 }}
      initContainers:
        # Gets the certificate of this node, unless it has one.
        - name: join
          {{- include "tiercel.image" (list "agent" .) | nindent 10 }}
          command:
            - tiercel-agent
            - join
            - --config=/etc/tiercel/config/agent.yaml
            - --server={{ include "tiercel.name" . }}:2802
            - --token-file=/etc/tiercel/join/agent-token
          env: &env
            - name: TIERCEL_AGENT__NODE__NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - {name: HOST_ROOT, value: /host}
            {{- with .Values.agent.env }}{{ toYaml . | nindent 12 }}{{ end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsUser: 0
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
            # It writes to a directory of the host.
            seLinuxOptions: {type: spc_t}
          volumeMounts:
            - {name: config, mountPath: /etc/tiercel/config, readOnly: true}
            - {name: join, mountPath: /etc/tiercel/join, readOnly: true}
            - {name: data, mountPath: /var/lib/tiercel}
            # All files that the configuration names must exist.
            {{- if $grpc.tls }}
            - {name: grpc, mountPath: /etc/tiercel/grpc, readOnly: true}
            {{- end }}
            {{- with .Values.agent.volumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      containers:
        - name: agent
          {{- include "tiercel.image" (list "agent" .) | nindent 10 }}
          command: [tiercel-agent, run, --config=/etc/tiercel/config/agent.yaml]
          env: *env
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsUser: 0
            capabilities:
              drop: [ALL]
              # BPF programs, /proc of other users, their files and sockets, and the name service of the host.
              add: [BPF, PERFMON, SYS_PTRACE, DAC_READ_SEARCH, DAC_OVERRIDE, SYS_CHROOT]
            seccompProfile: {type: RuntimeDefault}
            # Other types, and the default profile of AppArmor, deny access to the host.
            seLinuxOptions: {type: spc_t}
            {{- if semverCompare ">=1.30-0" .Capabilities.KubeVersion.Version }}
            appArmorProfile: {type: Unconfined}
            {{- end }}
          ports:
            - {name: metrics, containerPort: 8765}
            {{- if $grpc.tls }}
            - {name: grpc, containerPort: 5060}
            {{- end }}
          startupProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 2, failureThreshold: 60}
          livenessProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 15, timeoutSeconds: 5}
          readinessProbe: {httpGet: {path: /readyz, port: metrics}, periodSeconds: 15, timeoutSeconds: 5}
          resources: {{- toYaml .Values.agent.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/tiercel/config, readOnly: true}
            - {name: ca, mountPath: /etc/tiercel/join, readOnly: true}
            - {name: data, mountPath: /var/lib/tiercel}
            - {name: host-etc, mountPath: /host/etc, readOnly: true}
            - {name: host-run, mountPath: /host/run, readOnly: true}
            - {name: cgroup, mountPath: /sys/fs/cgroup, readOnly: true}
            - {name: bpf, mountPath: /sys/fs/bpf}
            {{- if .Values.customRules }}
            - {name: rules, mountPath: /etc/tiercel/rules.d, readOnly: true}
            {{- end }}
            {{- if $grpc.tls }}
            - {name: grpc, mountPath: /etc/tiercel/grpc, readOnly: true}
            {{- end }}
            {{- if $grpc.enabled }}
            - {name: socket, mountPath: /run/falco}
            {{- end }}
            {{- with .Values.agent.volumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}}}
        - {name: join, secret: {secretName: {{ $name }}}}
        # Without the token, which the agent does not need.
        - {name: ca, secret: {secretName: {{ $name }}, items: [{key: ca.crt, path: ca.crt}]}}
        # Alerts that no aggregator has acked yet, and the certificate.
        - {name: data, hostPath: {path: /var/lib/tiercel/{{ .Release.Namespace }}-{{ include "tiercel.name" . }}, type: DirectoryOrCreate}}
        # Users, and sockets of container runtimes. Some hosts deny access to the root directory of init.
        - {name: host-etc, hostPath: {path: /etc}}
        - {name: host-run, hostPath: {path: /run}}
        - {name: cgroup, hostPath: {path: /sys/fs/cgroup}}
        - {name: bpf, hostPath: {path: /sys/fs/bpf}}
        {{- if .Values.customRules }}
        - {name: rules, configMap: {name: {{ $name }}-rules}}
        {{- end }}
        {{- if $grpc.tls }}
        - {name: grpc, secret: {secretName: {{ default (printf "%s-grpc" $name) .Values.certs.existingSecret }}, defaultMode: 0400}}
        {{- end }}
        {{- if $grpc.enabled }}
        - {name: socket, hostPath: {path: /run/falco, type: DirectoryOrCreate}}
        {{- end }}
        {{- with .Values.agent.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- include "tiercel.selector" (list "agent" .) | nindent 4 }}
  ports: [{name: metrics, port: 8765}]
{{- with include "tiercel.auditPort" . }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tiercel.name" $ }}-audit
  labels: {{- $labels | nindent 4 }}
spec:
  selector: {{- include "tiercel.selector" (list "agent" $) | nindent 4 }}
  ports: [{name: audit, port: {{ . }}}]
{{- end }}
{{- if $grpc.tls }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tiercel.name" . }}-grpc
  labels: {{- $labels | nindent 4 }}
spec:
  # A client gets the alerts of one node. With the name of the service, it finds the addresses of all.
  clusterIP: None
  selector: {{- include "tiercel.selector" (list "agent" .) | nindent 4 }}
  ports: [{name: grpc, port: 5060}]
{{- if not .Values.certs.existingSecret }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-grpc
  labels: {{- $labels | nindent 4 }}
stringData:
  ca.crt: {{ required "certs.ca.crt is required for falco.grpc" .Values.certs.ca.crt | quote }}
  server.crt: {{ required "certs.server.crt is required for falco.grpc" .Values.certs.server.crt | quote }}
  server.key: {{ required "certs.server.key is required for falco.grpc" .Values.certs.server.key | quote }}
{{- end }}
{{- end }}

{{- define "tiercel.agentConfig" -}}
{{- $name := include "tiercel.name" . -}}
{{- if (.Values.ruleBundles).publicKeys }}
node: {kubernetes_labels: true}
{{- end }}
rules:
  public_keys: {{ toJson ((.Values.ruleBundles).publicKeys | default list) }}
  {{- if .Values.customRules }}
  builtin: true
  files: [/etc/tiercel/rules.d]
  {{- end }}
outputs:
  stdout: {enabled: true}
  {{- if hasSuffix ":5060" (dig "outputs" "grpc" "listen" "" .Values.agent.config) }}
  grpc:
    # The chart of falco-exporter uses it by default, even if it has certificates.
    socket: /run/falco/falco.sock
    tls: {client_ca_file: /etc/tiercel/grpc/ca.crt, cert_file: /etc/tiercel/grpc/server.crt, key_file: /etc/tiercel/grpc/server.key}
  {{- end }}
uplink:
  aggregators:
    {{- range $number := untilStep 1 (int .Values.aggregator.replicas | add1 | int) 1 }}
    - {{ $name }}-aggregator-{{ $number }}.{{ $name }}-aggregator:5050
    {{- end }}
  tls:
    ca_file: /etc/tiercel/join/ca.crt
    # `join` writes both to one file.
    cert_file: /var/lib/tiercel/agent.pem
    key_file: /var/lib/tiercel/agent.pem
webserver: {listen: "0.0.0.0:8765"}
{{- end }}
