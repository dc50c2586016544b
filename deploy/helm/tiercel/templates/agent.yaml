{{- include "tiercel.values" . }}
{{- $name := printf "%s-agent" (include "tiercel.name" .) }}
{{- $agent := list "agent" . }}
{{- $metadata := include "tiercel.metadata" (prepend $agent $name) }}
{{- $config := mergeOverwrite (include "tiercel.agentConfig" . | fromYaml) .Values.agent.config }}
{{- if .Values.response.enabled }}
  {{- /* A user-supplied list replaces the default, but Tiercel's own namespace is always protected. */}}
  {{- $namespaces := dig "response" "protect" "namespaces" (list "kube-system") $config }}
  {{- $protect := dict "namespaces" (append $namespaces (include "tiercel.namespace" .) | uniq) }}
  {{- $config = mergeOverwrite $config (dict "response" (dict "protect" $protect)) }}
{{- else if $config.response }}
  {{- fail "agent.config.response requires response.enabled, which grants the agents the necessary privileges" }}
{{- end }}
{{- $imported := include "tiercel.importedValues" $agent }}
{{- if $config.rules.pull }}
  {{- /* The file comes first, so that the user's files can extend its macros. */}}
  {{- $config = deepCopy $config }}
  {{- $_ := set $config.rules "files" (prepend $config.rules.files "/etc/tiercel/config/own-pods.yaml") }}
{{- end }}
{{- $grpc := dig "outputs" "grpc" dict $config }}
{{- $readsPods := dig "containers" "kubernetes_api" "enabled" false $config }}
{{- $readsNode := dig "node" "kubernetes_labels" false $config }}
{{- $container := empty .Values.falcoName | ternary "agent" "falco" }}
{{- $certs := .Values.certs }}
{{- $hasCerts := or ($certs.ca).crt ($certs.server).crt ($certs.server).key ($certs.client).crt ($certs.client).key }}
{{- if and $grpc.tls (not $certs.existingSecret) (not (and ($certs.ca).crt ($certs.server).crt ($certs.server).key)) }}
  {{- fail "gRPC on port 5060 requires certs.ca.crt, certs.server.crt and certs.server.key, or certs.existingSecret" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
{{ $metadata }}
data:
  agent.yaml: | {{- toYaml $config | nindent 4 }}
  {{- if $config.rules.pull }}
  own-pods.yaml: | {{- include "tiercel.ownPodRules" . | nindent 4 }}
  {{- end }}
---
apiVersion: v1
kind: ServiceAccount
{{ $metadata }}
{{- with .Values.customRules }}
---
# Rule changes take effect without a restart.
apiVersion: v1
kind: ConfigMap
{{ include "tiercel.metadata" (prepend $agent (printf "%s-rules" $name)) }}
data: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $imported }}
---
apiVersion: v1
kind: Secret
{{ include "tiercel.metadata" (prepend $agent (printf "%s-falco" $name)) }}
data: {values.yaml: {{ b64enc . }}}
{{- end }}
{{- if $hasCerts }}
---
apiVersion: v1
kind: Secret
{{ include "tiercel.metadata" (prepend $agent (printf "%s-certs" $name)) }}
data:
  {{- range $file := list "ca.crt" "server.crt" "server.key" "client.crt" "client.key" }}
  {{ $file }}: {{ dig (first (splitList "." $file)) (last (splitList "." $file)) "" $certs | b64enc | quote }}
  {{- end }}
  server.pem: {{ printf "%s\n%s" (dig "server" "key" "" $certs) (dig "server" "crt" "" $certs) | b64enc }}
{{- end }}
{{- if or $readsPods $readsNode }}
---
{{ include "tiercel.clusterRole" (list $name (include "tiercel.agentRules" (list $readsPods $readsNode)) "agent" .) }}
{{- end }}
{{- $class := printf "%s-%s" (include "tiercel.namespace" .) $name }}
{{- if not .Values.agent.priorityClassName }}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: {{ $class }}, labels: {{ include "tiercel.labels" $agent }}}
description: Used by the Tiercel agent, which must run on every node.
value: 1000000000
{{- end }}
---
apiVersion: apps/v1
kind: DaemonSet
{{ $metadata }}
spec:
  selector: {matchLabels: {{ include "tiercel.selector" $agent }}}
  updateStrategy: {{ toJson .Values.agent.updateStrategy }}
  template:
    metadata:
      labels: {{ include "tiercel.labels" (list "agent" .Values.agent.podLabels .) }}
      annotations:
        # The agent reads its configuration only at startup.
        checksum/config: {{ list $config $imported $certs | toYaml | sha256sum }}
        kubectl.kubernetes.io/default-container: {{ $container }}
        {{- range $key, $value := omit (.Values.agent.podAnnotations | default dict) "kubectl.kubernetes.io/default-container" }}
        {{- if not (hasPrefix "container.apparmor.security.beta.kubernetes.io/falco" $key) }}
        {{ $key }}: {{ toString $value | quote }}
        {{- end }}
        {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: {{ or $readsPods $readsNode }}
      priorityClassName: {{ default $class .Values.agent.priorityClassName }}
      # The agent reads /proc for every process, and accesses host files through /proc/1/root.
      hostPID: true
      terminationGracePeriodSeconds: 20
      securityContext: {runAsUser: 0, seccompProfile: {type: RuntimeDefault}}
      {{- include "tiercel.placement" $agent | nindent 6 }}
      {{- if $imported }}
      initContainers:
        - name: import
          {{- include "tiercel.image" $agent | nindent 10 }}
          command: {{ include "tiercel.import" "agent" | splitList " " | toJson }}
          {{- include "tiercel.unprivileged" . | nindent 10 }}
          resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {memory: 128Mi}}
          volumeMounts:
            - {name: tiercel-config, mountPath: /etc/tiercel/config, readOnly: true}
            {{- include "tiercel.importMounts" . | nindent 12 }}
      {{- end }}
      containers:
        - name: {{ $container }}
          {{- include "tiercel.image" $agent | nindent 10 }}
          command: [tiercel-agent, run, --config={{ empty $imported | ternary "/etc/tiercel/config" "/run/tiercel" }}/agent.yaml]
          env:
            - {name: TIERCEL_AGENT__NODE__NAME, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: spec.nodeName}}}
            - {name: HOST_ROOT, value: /host}
            {{- with .Values.agent.env }}{{ tpl (toYaml .) $ | nindent 12 }}{{ end }}
          {{- with .Values.agent.envFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          securityContext: {{ include "tiercel.agentSecurityContext" . }}
          ports: [{name: metrics, containerPort: 8765}{{ if $grpc.tls }}, {name: grpc, containerPort: 5060}{{ end }}]
          startupProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 2, failureThreshold: 60}
          livenessProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 15, timeoutSeconds: 5}
          readinessProbe: {httpGet: {path: /readyz, port: metrics}, periodSeconds: 15, timeoutSeconds: 5}
          resources: {{ toJson .Values.agent.resources }}
          volumeMounts:
            - {name: tiercel-config, mountPath: /etc/tiercel/config, readOnly: true}
            - {name: tiercel-join, mountPath: /etc/tiercel/join, readOnly: true}
            - {name: tiercel-identity, mountPath: /etc/tiercel/identity, readOnly: true}
            - {name: tiercel-data, mountPath: /var/lib/tiercel}
            - {name: tiercel-etc, mountPath: /host/etc, readOnly: true}
            - {name: tiercel-run, mountPath: /host/run, readOnly: true}
            - {name: tiercel-cgroup, mountPath: /sys/fs/cgroup, readOnly: {{ not .Values.response.enabled }}}
            - {name: tiercel-bpf, mountPath: /sys/fs/bpf}
            - {name: tiercel-tracing, mountPath: /sys/kernel/tracing, readOnly: true}
            {{- if $imported }}
            - {name: tiercel-imported, mountPath: /run/tiercel, readOnly: true}
            {{- end }}
            {{- if .Values.customRules }}
            - {name: tiercel-rules, mountPath: /etc/tiercel/rules.d, readOnly: true}
            {{- end }}
            {{- if or $hasCerts $certs.existingSecret $certs.existingClientSecret }}
            - {name: tiercel-certs, mountPath: /etc/falco/certs, readOnly: true}
            {{- end }}
            {{- if $grpc.enabled }}
            - {name: tiercel-socket, mountPath: /run/falco}
            {{- end }}
            {{- /* Falco's pod has different containers and volumes, so skip imported mounts with a duplicate path or no volume. */}}
            {{- $paths := list "/host/etc" "/host/run" "/sys/fs/cgroup" "/sys/fs/bpf" "/sys/kernel/tracing" }}{{ $volumes := list }}
            {{- range .Values.agent.volumes }}{{ $volumes = append $volumes .name }}{{ end }}
            {{- range .Values.agent.volumeMounts }}
            {{- if or (not $imported) (and (has .name $volumes) (not (has .mountPath $paths))) }}{{ $paths = append $paths .mountPath }}
            - {{ toJson . }}
            {{- end }}
            {{- end }}
      volumes:
        - {name: tiercel-config, configMap: {name: {{ $name }}}}
        # The CA certificate. Optional so that the agent can start before the certificate Job finishes.
        - {name: tiercel-join, secret: {secretName: {{ $name }}, optional: true, defaultMode: 0400}}
        # Proves to the aggregators which node the pod runs on. The audience prevents the token from being used against the API
        # server.
        - name: tiercel-identity
          projected:
            defaultMode: 0400
            sources: [{serviceAccountToken: {audience: tiercel, expirationSeconds: 3600, path: token}}]
        # Stores unacked alerts, pulled rules and the agent's certificate.
        - {name: tiercel-data, hostPath: {path: /var/lib/tiercel/{{ include "tiercel.namespace" . }}-{{ include "tiercel.name" . }}, type: DirectoryOrCreate}}
        # The user database and container runtime sockets, mounted directly because some hosts deny access to /proc/1/root.
        - {name: tiercel-etc, hostPath: {path: /etc}}
        - {name: tiercel-run, hostPath: {path: /run}}
        - {name: tiercel-cgroup, hostPath: {path: /sys/fs/cgroup}}
        - {name: tiercel-bpf, hostPath: {path: /sys/fs/bpf}}
        # Required for the agent's perf event on Linux 7.2 and newer.
        - {name: tiercel-tracing, hostPath: {path: /sys/kernel/tracing}}
        {{- if $imported }}
        - {name: tiercel-falco, secret: {secretName: {{ $name }}-falco}}
        - {name: tiercel-variables, emptyDir: {}}
        - {name: tiercel-imported, emptyDir: {medium: Memory, sizeLimit: 16Mi}}
        {{- end }}
        {{- if .Values.customRules }}
        - {name: tiercel-rules, configMap: {name: {{ $name }}-rules}}
        {{- end }}
        {{- if or $hasCerts $certs.existingSecret $certs.existingClientSecret }}
        - name: tiercel-certs
          projected:
            defaultMode: 0400
            sources:
              - secret: {name: {{ $certs.existingSecret | default (printf "%s-certs" $name) }}, optional: {{ empty $certs.existingSecret }}}
              - secret:
                  name: {{ $certs.existingClientSecret | default (printf "%s-certs" $name) }}
                  optional: true
                  items: [{{ range list "ca.crt" "client.crt" "client.key" }}{key: {{ . }}, path: client/{{ . }}}, {{ end }}]
        {{- end }}
        {{- if $grpc.enabled }}
        - {name: tiercel-socket, hostPath: {path: /run/falco, type: DirectoryOrCreate}}
        {{- end }}
        {{- with .Values.agent.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
---
apiVersion: v1
kind: Service
{{ $metadata }}
  annotations: {prometheus.io/scrape: "true", prometheus.io/port: "8765"}
spec: {clusterIP: None, selector: {{ include "tiercel.selector" $agent }}, ports: [{name: metrics, port: 8765}]}
{{- $services := .Values.agent.services | default list }}
{{- with include "tiercel.auditPort" . }}{{ $services = append $services (printf "{name: audit, ports: [{name: audit, port: %s}]}" . | fromYaml) }}{{ end }}
{{- /* Each agent streams only its own alerts, so clients use a headless Service to discover every agent. */}}
{{- if $grpc.tls }}{{ $services = append $services (fromYaml "{name: grpc, clusterIP: None, ports: [{name: grpc, port: 5060}]}") }}{{ end }}
{{- range $services }}
---
apiVersion: v1
kind: Service
{{ include "tiercel.metadata" (prepend $agent (printf "%s-%s" (include "tiercel.name" $) .name)) }}
spec: {{ set (omit . "name") "selector" (include "tiercel.selector" $agent | fromJson) | toJson }}
{{- end }}

{{- define "tiercel.agentRules" -}}
{{- if first . }}
- {apiGroups: [""], resources: [pods], verbs: [list, watch]}
- {apiGroups: [""], resources: [namespaces, replicationcontrollers], verbs: [get]}
- {apiGroups: [apps], resources: [deployments, replicasets], verbs: [get]}
- {apiGroups: [batch], resources: [jobs], verbs: [get]}
{{- end }}
{{- if last . }}
- {apiGroups: [""], resources: [nodes], verbs: [get]}
{{- end }}
{{- end }}

{{- /*
Exempts the API requests of the aggregators and the certificate Job from Falco's rules. It takes permission to create pods in this
namespace to match. Falco's macro is replaced instead of extended, because it doesn't exist if the pull fails.
*/}}
{{- define "tiercel.ownPodRules" -}}
{{- $repository := include "tiercel.repository" (list "aggregator" .) -}}
- macro: is_tiercel_api_client
  condition: >
    (k8s.ns.name = "{{ include "tiercel.namespace" . }}"
     and container.image.repository in ("{{ $repository }}", "docker.io/{{ $repository }}")
     and proc.exepath in (/usr/bin/tiercel-aggregator, /usr/bin/tiercel-certs)
     and proc.is_installed = true and proc.vpid = 1 and not origin.kind exists)
- macro: user_known_contact_k8s_api_server_activities
  condition: (is_tiercel_api_client)
{{- end }}

{{- define "tiercel.agentConfig" -}}
{{- $name := include "tiercel.name" . }}
{{- $falco := (.Values.falcoValues.falco).grpc | default dict }}
{{- $pullsRules := or (has .Values.rules (list "both" "falco")) (and (eq .Values.rules "auto") .Values.falcoName) -}}
{{- if or .Values.clusterName .Values.ruleBundles.publicKeys }}
node:
  kubernetes_labels: {{ not (empty .Values.ruleBundles.publicKeys) }}
  {{- with .Values.clusterName }}
  cluster: {{ quote . }}
  {{- end }}
{{- end }}
# Only the pod spec tells probes from exec sessions.
containers: {kubernetes_api: {enabled: true}}
rules:
  public_keys: {{ toJson .Values.ruleBundles.publicKeys }}
  builtin: {{ ne .Values.rules "falco" }}
  files: [{{ if .Values.customRules }}/etc/tiercel/rules.d{{ end }}]
  {{- if $pullsRules }}
  pull: {artifacts: ["falco-rules:5"], interval: 168h}
  {{- end }}
{{- if .Values.agent.config.kubernetes_audit }}
# Most nodes never receive an audit event.
kubernetes_audit: {idle_timeout: 0s}
{{- end }}
outputs:
  stdout: {enabled: true}
  {{- $hasNoSocket := and (eq (toString $falco.unixSocketPath) "") (or .Values.certs.existingSecret (.Values.certs.server).crt) }}
  {{- $listen := dig "outputs" "grpc" "listen" "" .Values.agent.config }}
  {{- if or (hasSuffix ":5060" $listen) (and $falco.enabled (or $hasNoSocket (not (hasPrefix "unix:" ($falco.bind_address | default "unix:"))))) }}
  grpc:
    listen: "[::]:5060"
    # The falco-exporter chart uses this socket by default, even when certificates are configured.
    socket: /run/falco/falco.sock
    tls: {client_ca_file: /etc/falco/certs/ca.crt, cert_file: /etc/falco/certs/server.crt, key_file: /etc/falco/certs/server.key}
  {{- end }}
uplink:
  aggregators:
    {{- range $number := untilStep 1 (int .Values.aggregator.replicas | add1 | int) 1 }}
    - {{ $name }}-aggregator-{{ $number }}.{{ $name }}-aggregator:5050
    {{- end }}
  join:
    server: {{ $name }}.{{ include "tiercel.namespace" . }}.svc:2802
    token_file: /etc/tiercel/{{ empty .Values.aggregator.replicas | ternary "join" "identity" }}/token
  tls:
    # A join token identifies its CA, so the agent can create this file.
    ca_file: {{ empty .Values.aggregator.replicas | ternary "/var/lib/tiercel/ca.pem" "/etc/tiercel/join/ca.crt" }}
    cert_file: /var/lib/tiercel/agent.pem
    key_file: /var/lib/tiercel/agent.pem
webserver: {listen: "[::]:8765"}
{{- end }}
