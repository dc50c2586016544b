{{- include "tiercel.values" . }}
{{- if .Values.audit.enabled }}
{{- $values := .Values.audit }}
{{- $agentName := printf "%s-agent" (include "tiercel.name" .) }}
{{- $name := printf "%s-audit" (include "tiercel.name" .) }}
{{- $audit := list "audit" . }}
{{- $metadata := include "tiercel.metadata" (prepend $audit $name) }}
{{- $selector := include "tiercel.selector" $audit }}
{{- $agentConfig := mergeOverwrite (include "tiercel.agentConfig" . | fromYaml) (deepCopy .Values.agent.config) }}
{{- $config := mergeOverwrite (pick $agentConfig "node" "redaction" "rules" "uplink") (include "tiercel.auditConfig" . | fromYaml) $values.config }}
{{- if not $values.secretName }}
  {{- fail "audit.secretName is required; see `Receive audit logs` in docs/tasks/chart.md" }}
{{- else if and (ne $values.service.type "ClusterIP") (not $values.tlsSecretName) }}
  {{- fail (printf "audit.service.type %s requires audit.tlsSecretName, to protect the token outside the cluster" $values.service.type) }}
{{- else if include "tiercel.auditPort" . }}
  {{- fail "audit.enabled replaces agent.config.kubernetes_audit.webhook; remove one of them" }}
{{- end }}
{{- /* The inherited settings may refer to files in the agents' volumes. */}}
{{- $volumes := dict }}
{{- range .Values.agent.volumes }}{{ if or .configMap .secret .projected }}{{ $_ := set $volumes .name . }}{{ end }}{{ end }}
{{- $mounts := dict }}
{{- range .Values.agent.volumeMounts }}{{ if hasKey $volumes .name }}{{ $_ := set $mounts .mountPath . }}{{ end }}{{ end }}
apiVersion: v1
kind: ConfigMap
{{ $metadata }}
data:
  agent.yaml: | {{- toYaml $config | nindent 4 }}
---
apiVersion: v1
kind: ServiceAccount
{{ $metadata }}
{{- if $values.persistence.enabled }}
---
apiVersion: v1
kind: PersistentVolumeClaim
{{ $metadata }}
spec:
  accessModes: [ReadWriteOnce]
  {{- with $values.persistence.storageClassName }}
  storageClassName: {{ eq . "-" | ternary "" . | quote }}
  {{- end }}
  resources: {requests: {storage: {{ $values.persistence.size }}}}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
{{ $metadata }}
spec:
  # Only one pod can use the spool and the agent's name.
  replicas: 1
  strategy: {type: Recreate}
  selector: {matchLabels: {{ $selector }}}
  template:
    metadata:
      labels: {{ include "tiercel.labels" $audit }}
      annotations:
        checksum/config: {{ toYaml $config | sha256sum }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: false
      {{- include "tiercel.unprivilegedPod" . | nindent 6 }}
      {{- include "tiercel.placement" (list "aggregator" .) | nindent 6 }}
      containers:
        - name: audit
          {{- include "tiercel.image" (list "agent" .) | nindent 10 }}
          command: [tiercel-agent, run, --config=/etc/tiercel/config/agent.yaml]
          {{- with .Values.agent.env }}
          env: {{- tpl (toYaml .) $ | nindent 12 }}
          {{- end }}
          {{- with .Values.agent.envFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          {{- include "tiercel.unprivileged" . | nindent 10 }}
          ports:
            - {name: audit, containerPort: {{ splitList ":" $config.kubernetes_audit.webhook.listen | last }}}
            - {name: metrics, containerPort: 8765}
          startupProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 2, failureThreshold: 60}
          livenessProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 15, timeoutSeconds: 5}
          readinessProbe: {httpGet: {path: /readyz, port: metrics}, periodSeconds: 5, timeoutSeconds: 5}
          resources: {{ toJson $values.resources }}
          volumeMounts:
            - {name: tiercel-config, mountPath: /etc/tiercel/config, readOnly: true}
            - {name: tiercel-join, mountPath: /etc/tiercel/join, readOnly: true}
            - {name: tiercel-identity, mountPath: /etc/tiercel/identity, readOnly: true}
            - {name: tiercel-audit, mountPath: /etc/tiercel/audit, readOnly: true}
            - {name: tiercel-data, mountPath: /var/lib/tiercel}
            {{- if .Values.customRules }}
            - {name: tiercel-rules, mountPath: /etc/tiercel/rules.d, readOnly: true}
            {{- end }}
            {{- range $mounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: tiercel-config, configMap: {name: {{ $name }}}}
        - {name: tiercel-join, secret: {secretName: {{ $agentName }}, optional: true, defaultMode: 0440}}
        - name: tiercel-identity
          projected:
            defaultMode: 0440
            sources: [{serviceAccountToken: {audience: tiercel, expirationSeconds: 3600, path: token}}]
        - name: tiercel-audit
          projected:
            defaultMode: 0440
            sources:
              - secret: {name: {{ $values.secretName }}, items: [{key: token, path: token}]}
              {{- with $values.tlsSecretName }}
              - secret: {name: {{ . }}, items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]}
              {{- end }}
        {{- if $values.persistence.enabled }}
        - {name: tiercel-data, persistentVolumeClaim: {claimName: {{ $name }}}}
        {{- else }}
        - {name: tiercel-data, emptyDir: {}}
        {{- end }}
        {{- if .Values.customRules }}
        - {name: tiercel-rules, configMap: {name: {{ $agentName }}-rules}}
        {{- end }}
        {{- range $volumes }}
        - {{ toJson . }}
        {{- end }}
---
apiVersion: v1
kind: Service
{{ $metadata }}
  {{- with $values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec: {type: {{ $values.service.type }}, selector: {{ $selector }}, ports: [{name: audit, port: 9765, targetPort: audit}]}
---
# A separate Service, so that exposing the webhook doesn't expose the metrics.
apiVersion: v1
kind: Service
{{ include "tiercel.metadata" (prepend $audit (printf "%s-metrics" $name)) }}
  annotations: {prometheus.io/scrape: "true", prometheus.io/port: "8765"}
spec: {clusterIP: None, selector: {{ $selector }}, ports: [{name: metrics, port: 8765}]}
{{- end }}

{{- define "tiercel.auditConfig" -}}
node: {name: {{ include "tiercel.name" . }}-audit, kubernetes_labels: false}
capture: {source: none}
kubernetes_audit:
  webhook:
    listen: "[::]:9765"
    bearer_token_file: /etc/tiercel/audit/token
    {{- if .Values.audit.tlsSecretName }}
    tls: {cert_file: /etc/tiercel/audit/tls.crt, key_file: /etc/tiercel/audit/tls.key}
    {{- end }}
outputs: {stdout: {enabled: true}}
webserver: {listen: "[::]:8765"}
{{- end }}
