{{- include "tiercel.convertFalcoValues" . }}
{{- $name := printf "%s-aggregator" (include "tiercel.name" .) }}
{{- $labels := include "tiercel.labels" (list "aggregator" .) }}
{{- $config := mergeOverwrite (include "tiercel.aggregatorConfig" . | fromYaml) .Values.aggregator.config }}
{{- $falcosidekick := dig "config" dict (.Values.falcosidekick | default dict) }}
{{- $writesReports := eq (toString ($falcosidekick.policyreport).enabled) "true" }}
{{- range $config.receivers }}
  {{- if hasKey . "policy_report" }}{{ $writesReports = true }}{{ end }}
{{- end }}
{{- $user := include "tiercel.firstUser" . }}
{{- $ownConfig := deepCopy $config }}
{{- range list "agents" "dedup" "external_url" "inhibit_rules" "lists" "no_quorum" "rate_limit" "receivers" "route" "time_intervals" "watchdog" }}
  {{- $_ := unset $ownConfig . }}
{{- end }}
{{- if and $falcosidekick .Values.aggregator.config.receivers }}
  {{- fail "set the receivers either in aggregator.config or in falcosidekick.config; `tiercelctl config import` converts the latter" }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- if ne (int .spec.replicas) (int $.Values.aggregator.replicas) }}
    {{- fail "aggregator.replicas cannot be changed after the installation" }}
  {{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
data:
  aggregator.yaml: | {{- toYaml $config | nindent 4 }}
---
{{- if and $falcosidekick (not $falcosidekick.existingSecret) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-falcosidekick
  labels: {{- $labels | nindent 4 }}
stringData:
  config.yaml: | {{- toYaml $falcosidekick | nindent 4 }}
---
{{- end }}
{{- if $user }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-admin
  labels: {{- $labels | nindent 4 }}
stringData:
  password: {{ (splitn ":" 2 $user)._1 | quote }}
---
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
  annotations: {{- toYaml .Values.aggregator.serviceAccountAnnotations | nindent 4 }}
---
{{- if $writesReports }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}
  labels: {{- $labels | nindent 4 }}
rules:
  - {apiGroups: [wgpolicyk8s.io], resources: [policyreports, clusterpolicyreports], verbs: [create]}
  - apiGroups: [wgpolicyk8s.io]
    resources: [policyreports, clusterpolicyreports]
    resourceNames: [falco-policy-report, falco-cluster-policy-report]
    verbs: [get, update]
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
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.aggregator.replicas }}
  # The number of a pod is the ID of its member, unless that has replaced another one.
  ordinals: {start: 1}
  # The members form a cluster as soon as all are running. Updates restart one after the other.
  podManagementPolicy: Parallel
  # A restarted member is ready before the leader has found its new address.
  minReadySeconds: 30
  selector:
    matchLabels: {{- include "tiercel.selector" (list "aggregator" .) | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (fromYaml $labels) .Values.aggregator.podLabels | toYaml | nindent 8 }}
      annotations:
        # The aggregators use changes of all other keys without a restart.
        checksum/config: {{ list $ownConfig $falcosidekick | toYaml | sha256sum }}
        {{- with .Values.aggregator.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: {{ $writesReports }}
      {{- with .Values.aggregator.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      # On SIGTERM, an aggregator transfers leadership and completes requests.
      terminationGracePeriodSeconds: 60
      {{- include "tiercel.unprivilegedPod" . | nindent 6 }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      tolerations: {{- toYaml .Values.aggregator.tolerations | nindent 8 }}
      nodeSelector: {{- toYaml .Values.aggregator.nodeSelector | nindent 8 }}
      affinity: {{- toYaml .Values.aggregator.affinity | nindent 8 }}
      topologySpreadConstraints:
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "tiercel.selector" (list "aggregator" $) | nindent 14 }}
        {{- end }}
      {{- if $falcosidekick }}
      initContainers:
        # Adds the receivers in `falcosidekick.config` to the configuration.
        - name: import
          {{- include "tiercel.image" (list "aggregator" .) | nindent 10 }}
          command:
            - tiercelctl
            - config
            - import
            - falcosidekick
            - /etc/falcosidekick{{ if not $falcosidekick.existingSecret }}/config.yaml{{ end }}
            - --base=/etc/tiercel/config/aggregator.yaml
            - --output-dir=/run/tiercel
          {{- include "tiercel.unprivileged" . | nindent 10 }}
          volumeMounts:
            - {name: config, mountPath: /etc/tiercel/config, readOnly: true}
            - {name: falcosidekick, mountPath: /etc/falcosidekick, readOnly: true}
            - {name: imported, mountPath: /run/tiercel}
      {{- end }}
      containers:
        - name: aggregator
          {{- include "tiercel.image" (list "aggregator" .) | nindent 10 }}
          command:
            - sh
            - -ec
            # A pod whose volume was lost joins with a token and gets a new ID. The file `joined` outlives the token.
            - |
              token=/etc/tiercel/join/$TIERCEL_AGGREGATOR__NODE__NAME joined=/var/lib/tiercel/aggregator/joined
              if [ -e $token ] || [ -e $joined ]; then
                : >$joined
                unset TIERCEL_AGGREGATOR__NODE__ID
                export TIERCEL_AGGREGATOR__CLUSTER__JOIN__TOKEN_FILE=$token
              fi
              exec "$0" "$@"
            - tiercel-aggregator
            - run
            - --config={{ ternary "/run/tiercel" "/etc/tiercel/config" (not (empty $falcosidekick)) }}/aggregator.yaml
          env:
            - name: TIERCEL_AGGREGATOR__NODE__ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: TIERCEL_AGGREGATOR__NODE__NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- if .Values.certificates.create }}
            # The job creates a certificate for each pod.
            - {name: TIERCEL_AGGREGATOR__TLS__CERT_FILE, value: /etc/tiercel/certs/$(TIERCEL_AGGREGATOR__NODE__NAME).crt}
            - {name: TIERCEL_AGGREGATOR__TLS__KEY_FILE, value: /etc/tiercel/certs/$(TIERCEL_AGGREGATOR__NODE__NAME).key}
            {{- end }}
            # For `kubectl exec POD -- tiercelctl ...`.
            - {name: TIERCEL_SERVER, value: "https://localhost:2802"}
            - {name: TIERCEL_CA, value: /etc/tiercel/certs/ca.crt}
            - {name: TIERCEL_CERT, value: /etc/tiercel/certs/client.crt}
            - {name: TIERCEL_KEY, value: /etc/tiercel/certs/client.key}
            {{- with .Values.aggregator.env }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- include "tiercel.unprivileged" . | nindent 10 }}
          ports:
            - {name: ingest, containerPort: 5050}
            - {name: raft, containerPort: 5051}
            - {name: http-input, containerPort: 2801}
            - {name: api, containerPort: 2802}
          # After an unclean stop, the member reads its whole log first.
          startupProbe: {httpGet: {path: /healthz, port: api, scheme: HTTPS}, periodSeconds: 2, failureThreshold: 300}
          livenessProbe: {httpGet: {path: /healthz, port: api, scheme: HTTPS}, periodSeconds: 15, timeoutSeconds: 5}
          readinessProbe: {httpGet: {path: /readyz, port: api, scheme: HTTPS}, periodSeconds: 5, timeoutSeconds: 5}
          resources: {{- toYaml .Values.aggregator.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/tiercel/config, readOnly: true}
            - {name: certs, mountPath: /etc/tiercel/certs, readOnly: true}
            - {name: join, mountPath: /etc/tiercel/join, readOnly: true}
            - {name: data, mountPath: /var/lib/tiercel/aggregator}
            {{- if $user }}
            - {name: admin, mountPath: /etc/tiercel/admin, readOnly: true}
            {{- end }}
            {{- if .Values.aggregator.secretName }}
            - {name: secrets, mountPath: /etc/tiercel/secrets, readOnly: true}
            {{- end }}
            {{- if $falcosidekick }}
            - {name: imported, mountPath: /run/tiercel}
            {{- end }}
            {{- with .Values.aggregator.volumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}}}
        - {name: certs, secret: {secretName: {{ $name }}, defaultMode: 0440}}
        - {name: join, secret: {secretName: {{ $name }}-join, optional: true, defaultMode: 0440}}
        {{- if $user }}
        - {name: admin, secret: {secretName: {{ $name }}-admin, defaultMode: 0440}}
        {{- end }}
        {{- with .Values.aggregator.secretName }}
        - {name: secrets, secret: {secretName: {{ . }}, defaultMode: 0440}}
        {{- end }}
        {{- if $falcosidekick }}
        - {name: falcosidekick, secret: {secretName: {{ default (printf "%s-falcosidekick" $name) $falcosidekick.existingSecret }}, defaultMode: 0440}}
        - {name: imported, emptyDir: {medium: Memory, sizeLimit: 16Mi}}
        {{- end }}
        {{- if not .Values.aggregator.persistence.enabled }}
        - {name: data, emptyDir: {}}
        {{- end }}
        {{- with .Values.aggregator.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
  {{- if .Values.aggregator.persistence.enabled }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.aggregator.persistence.storageClassName }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.aggregator.persistence.size }}}}
  {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "tiercel.selector" (list "aggregator" .) | nindent 6 }}
---
# Names of the single members, for each other and for agents.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "tiercel.selector" (list "aggregator" .) | nindent 4 }}
  ports:
    - {name: ingest, port: 5050}
    - {name: raft, port: 5051}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tiercel.name" . }}
  labels: {{- $labels | nindent 4 }}
  annotations: {{- toYaml .Values.aggregator.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.aggregator.service.type }}
  selector: {{- include "tiercel.selector" (list "aggregator" .) | nindent 4 }}
  ports:
    - {name: api, port: 2802, appProtocol: https}
    - {name: http-input, port: 2801}
    - {name: ingest, port: 5050}

{{- define "tiercel.aggregatorConfig" -}}
{{- $name := include "tiercel.name" . -}}
listen: {ingest: "0.0.0.0:5050", raft: "0.0.0.0:5051", http_input: "0.0.0.0:2801", api: "0.0.0.0:2802"}
http_input: {token_file: /etc/tiercel/certs/http-input-token}
tls: {ca_file: /etc/tiercel/certs/ca.crt, cert_file: /etc/tiercel/certs/tls.crt, key_file: /etc/tiercel/certs/tls.key}
{{- with include "tiercel.firstUser" . }}
api: {admin_name: {{ (splitn ":" 2 .)._0 | quote }}, admin_password_file: /etc/tiercel/admin/password}
{{- end }}
agent_ca:
  cert_file: /etc/tiercel/certs/agent-ca.crt
  key_file: /etc/tiercel/certs/agent-ca.key
  token_file: /etc/tiercel/certs/agent-token
cluster:
  bootstrap: true
  members:
    {{- range $number := untilStep 1 (int .Values.aggregator.replicas | add1 | int) 1 }}
    {{- $host := printf "%s-aggregator-%d.%s-aggregator" $name $number $name }}
    - {id: {{ $number }}, raft: "{{ $host }}:5051", ingest: "{{ $host }}:5050"}
    {{- end }}
{{- if and .Values.ingress.enabled .Values.ingress.host }}
external_url: https://{{ .Values.ingress.host }}
{{- else if and .Values.httpRoute.enabled .Values.httpRoute.host }}
external_url: https://{{ .Values.httpRoute.host }}
{{- end }}
route: {receiver: log}
receivers: [{name: log, stdout: {}}]
{{- end }}
