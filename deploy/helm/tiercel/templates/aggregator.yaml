{{- include "tiercel.values" . }}
{{- if .Values.aggregator.replicas }}
{{- $service := include "tiercel.name" . }}
{{- $name := printf "%s-aggregator" $service }}
{{- $aggregator := list "aggregator" . }}
{{- $metadata := include "tiercel.metadata" (prepend $aggregator $name) }}
{{- $selector := include "tiercel.selector" $aggregator }}
{{- $config := mergeOverwrite (include "tiercel.aggregatorConfig" . | fromYaml) .Values.aggregator.config }}
{{- $imported := include "tiercel.importedValues" $aggregator }}
{{- $_ := set $config "directories" (include "tiercel.directories" . | fromYaml) }}
{{- $sidekick := .Values.sidekickValues }}
{{- $outputsSecret := ($sidekick.config).existingSecret }}
{{- $writesReports := eq (toString (($sidekick.config).policyreport).enabled) "true" }}
{{- range $config.receivers }}{{ if hasKey . "policy_report" }}{{ $writesReports = true }}{{ end }}{{ end }}
{{- $local := omit $config "agents" "backup" "dedup" "external_url" "history" "http_input" "inhibit_rules" "lists" "oidc" "rate_limit" "receivers" "route" "time_intervals" "watchdog" }}
{{- $shared := deepCopy $config }}
{{- range keys $local }}{{ $_ := unset $shared . }}{{ end }}
{{- /* Shared settings are hot-reloaded, so they only trigger a restart when the configuration is imported. */}}
{{- $restartConfig := empty $imported | ternary $local $config }}
{{- $persistence := .Values.aggregator.persistence }}
{{- /*
Mount the Secret even if it doesn't exist yet. Adding the mount later would take a rolling restart, during which some members couldn't
read a new receiver's secrets.
*/}}
{{- $secretName := .Values.aggregator.secretName | default (printf "%s-receivers" $service) }}
{{- range .Values.aggregator.volumeMounts }}
  {{- if and (not $.Values.aggregator.secretName) (hasPrefix "/etc/tiercel/secrets" .mountPath) }}{{ $secretName = "" }}{{ end }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" (include "tiercel.namespace" .) $name }}
  {{- if gt (int (.status).readyReplicas) (int $.Values.aggregator.replicas) }}
    {{- fail "remove members from the cluster before reducing aggregator.replicas; see `Change the number of aggregators` in docs/tasks/chart-members.md" }}
  {{- end }}
  {{- $claim := (first (.spec.volumeClaimTemplates | default (list dict))).spec | default dict }}
  {{- if or (eq (empty $claim) $persistence.enabled) (and $claim (ne ($claim.storageClassName | default "") (trimPrefix "-" $persistence.storageClassName))) }}
    {{- fail "StatefulSet volume claim templates are immutable; see `Change the volumes` in docs/tasks/chart-members.md" }}
  {{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
{{ $metadata }}
data:
  aggregator.yaml: | {{- toYaml $local | nindent 4 }}
  shared.yaml: | {{- toYaml $shared | nindent 4 }}
{{- with $imported }}
---
apiVersion: v1
kind: Secret
{{ include "tiercel.metadata" (prepend $aggregator (printf "%s-falco" $name)) }}
data: {values.yaml: {{ b64enc . }}}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
{{ $metadata }}
  {{- $aws := ($sidekick.config).aws | default dict }}
  {{- $role := and $aws.rolearn (ne (toString $aws.useirsa) "false") | empty | ternary dict (dict "eks.amazonaws.com/role-arn" $aws.rolearn) }}
  {{- with merge dict .Values.aggregator.serviceAccountAnnotations $role }}
  annotations: {{ toJson . }}
  {{- end }}
---
{{ include "tiercel.clusterRole" (list $name (include "tiercel.aggregatorRules" $writesReports) "aggregator" .) }}
---
# Also needed after `audit.enabled` is turned off, to tell a removed audit agent from one that is offline.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ $metadata }}
rules: [{apiGroups: [""], resources: [serviceaccounts], resourceNames: [{{ $service }}-audit], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ include "tiercel.namespace" . }}}]
---
apiVersion: apps/v1
kind: StatefulSet
{{ $metadata }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.aggregator.replicas }}
  # Initial members use their pod ordinal as their member ID.
  ordinals: {start: 1}
  # Bootstrapping requires all members to be running. Updates still restart pods one at a time.
  podManagementPolicy: Parallel
  # A restarted member reports ready before the leader has resolved its new address.
  minReadySeconds: 30
  selector: {matchLabels: {{ $selector }}}
  template:
    metadata:
      labels: {{ include "tiercel.labels" (list "aggregator" .Values.aggregator.podLabels .) }}
      annotations:
        checksum/config: {{ list $restartConfig $imported | toYaml | sha256sum }}
        {{- with .Values.aggregator.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      {{- with .Values.aggregator.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      # On SIGTERM, an aggregator transfers leadership and finishes in-flight requests.
      terminationGracePeriodSeconds: 60
      {{- include "tiercel.unprivilegedPod" . | nindent 6 }}
      {{- include "tiercel.placement" $aggregator | nindent 6 }}
      topologySpreadConstraints:
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - {topologyKey: {{ . }}, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {{ $selector }}}}
        {{- end }}
      containers:
        - name: aggregator
          {{- include "tiercel.image" $aggregator | nindent 10 }}
          command:
            - sh
            - -ec
            # A pod with an empty volume joins the existing cluster, if any. The `joined` file holds the join token until the member
            # is promoted to voter.
            - |
              trap exit TERM
              umask 077
              {{- if $imported }}
              {{ include "tiercel.import" "aggregator" }} --base=/etc/tiercel/config/shared.yaml --check-with=tiercel-aggregator
              {{- end }}
              pod=$TIERCEL_AGGREGATOR__MEMBER__NAME
              cd /var/lib/tiercel/aggregator
              {{- with $outputsSecret }}
              # Importing without this Secret would remove receivers from the whole cluster. Append an unknown key so that the member
              # ignores its copy of the file and reports the missing Secret.
              if [ -e last-valid.yaml ] && [ -z "$(ls /etc/tiercel/falco/outputs)" ]; then
                echo 'the Secret {{ . }} is missing or empty: true' >>/run/tiercel/shared.yaml
              fi
              {{- end }}
              cluster() { tiercelctl --server https://{{ $service }}.{{ include "tiercel.namespace" . }}.svc:2802 cluster "$@"; }
              while [ -e /etc/tiercel/pause/$pod ]; do sleep 1; done
              if [ ! -e log.redb ] && [ ! -e joined ] && cluster status >/dev/null 2>&1; then
                until token=$(cluster add $pod --raft $pod.{{ $name }}:5051 --ingest $pod.{{ $name }}:5050) && [ -n "$token" ]; do
                  echo "if $pod is a member that lost its volume, run: tiercelctl cluster remove $pod" >&2
                  sleep 5
                done
                echo "$token" >joined
              fi
              if [ -e joined ]; then
                unset TIERCEL_AGGREGATOR__MEMBER__ID
                export TIERCEL_AGGREGATOR__CLUSTER__JOIN__TOKEN_FILE=$PWD/joined
                { [ -s joined ] && cluster promote $pod --wait && : >joined; } &
              fi
              exec tiercel-aggregator run --config $CONFIG
          env:
            - {name: CONFIG, value: {{ empty $imported | ternary "/etc/tiercel/config" "/run/tiercel" }}/aggregator.yaml}
            - {name: TIERCEL_AGGREGATOR__MEMBER__ID, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
            - {name: TIERCEL_AGGREGATOR__MEMBER__NAME, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}}
            {{- if .Values.certificates.create }}
            # The certificate Job issues one certificate per pod.
            - {name: TIERCEL_AGGREGATOR__TLS__CERT_FILE, value: /etc/tiercel/certs/$(TIERCEL_AGGREGATOR__MEMBER__NAME).crt}
            - {name: TIERCEL_AGGREGATOR__TLS__KEY_FILE, value: /etc/tiercel/certs/$(TIERCEL_AGGREGATOR__MEMBER__NAME).key}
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
            - {name: api-http, containerPort: 2803}
            - {name: metrics, containerPort: 2804}
          # After an unclean shutdown, the member reads its entire log at startup.
          startupProbe: {httpGet: {path: /healthz, port: api, scheme: HTTPS}, periodSeconds: 2, failureThreshold: 300}
          livenessProbe: {httpGet: {path: /healthz, port: api, scheme: HTTPS}, periodSeconds: 15, timeoutSeconds: 5}
          readinessProbe: {httpGet: {path: /readyz, port: api, scheme: HTTPS}, periodSeconds: 5, timeoutSeconds: 5}
          resources: {{ toJson .Values.aggregator.resources }}
          volumeMounts:
            - {name: tiercel-config, mountPath: /etc/tiercel/config, readOnly: true}
            - {name: tiercel-certs, mountPath: /etc/tiercel/certs, readOnly: true}
            - {name: tiercel-pause, mountPath: /etc/tiercel/pause, readOnly: true}
            - {name: data, mountPath: /var/lib/tiercel/aggregator}
            # For manual backups. The agents report files that a shell creates in the data directory.
            - {name: tiercel-tmp, mountPath: /var/tmp/tiercel}
            {{- if $secretName }}
            - {name: tiercel-secrets, mountPath: /etc/tiercel/secrets, readOnly: true}
            {{- end }}
            {{- if $imported }}
            {{- include "tiercel.importMounts" . | nindent 12 }}
            {{- end }}
            {{- if $outputsSecret }}
            - {name: tiercel-outputs, mountPath: /etc/tiercel/falco/outputs, readOnly: true}
            {{- end }}
            {{- with .Values.aggregator.volumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - {name: tiercel-config, configMap: {name: {{ $name }}}}
        - {name: tiercel-certs, secret: {secretName: {{ $name }}, defaultMode: 0440}}
        - {name: tiercel-pause, configMap: {name: {{ $name }}-pause, optional: true}}
        - {name: tiercel-tmp, emptyDir: {}}
        {{- with $secretName }}
        # Optional so that a missing Secret can't block startup and cost the cluster its quorum.
        - {name: tiercel-secrets, secret: {secretName: {{ . }}, optional: true, defaultMode: 0440}}
        {{- end }}
        {{- with $outputsSecret }}
        - {name: tiercel-outputs, secret: {secretName: {{ . }}, optional: true, defaultMode: 0440}}
        {{- end }}
        {{- if $imported }}
        - {name: tiercel-falco, secret: {secretName: {{ $name }}-falco, defaultMode: 0440}}
        - {name: tiercel-imported, emptyDir: {medium: Memory, sizeLimit: 16Mi}}
        {{- with list $outputsSecret ($sidekick.webui).existingSecret | compact | uniq }}
        - {name: tiercel-variables, projected: {defaultMode: 0440, sources: [{{ range . }}{secret: {name: {{ . }}, optional: true}}, {{ end }}]}}
        {{- else }}
        - {name: tiercel-variables, emptyDir: {}}
        {{- end }}
        {{- end }}
        {{- if not $persistence.enabled }}
        - {name: data, emptyDir: {}}
        {{- end }}
        {{- with .Values.aggregator.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
  {{- if $persistence.enabled }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        volumeMode: Filesystem
        {{- with $persistence.storageClassName }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        resources: {requests: {storage: {{ $persistence.size }}}}
  {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ $metadata }}
spec: {maxUnavailable: 1, selector: {matchLabels: {{ $selector }}}}
---
# Gives each member a DNS name that its peers and the agents connect to.
apiVersion: v1
kind: Service
{{ $metadata }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ $selector }}
  ports: [{name: ingest, port: 5050}, {name: raft, port: 5051}]
---
apiVersion: v1
kind: Service
{{ include "tiercel.metadata" (prepend $aggregator $service) }}
  annotations: {{ merge dict .Values.aggregator.service.annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "2804") | toJson }}
spec:
  type: {{ .Values.aggregator.service.type }}
  selector: {{ $selector }}
  ports: [{name: api, port: 2802, appProtocol: https}, {name: http-input, port: 2801}, {name: ingest, port: 5050}, {name: metrics, port: 2804}]
{{- else if not (and (.Values.agent.config.uplink).aggregators ((.Values.agent.config.uplink).join).server) }}
  {{- fail "aggregator.replicas=0 requires agent.config.uplink.aggregators and agent.config.uplink.join.server; see docs/tasks/multiple-clusters.md" }}
{{- else if or .Values.aggregator.config .Values.sidekickValues .Values.sidekickService.enabled (include "tiercel.hasProxy" .) }}
  {{- fail "aggregator.config, falcosidekick, sidekickService, uiService, ingress and httpRoute have no effect with aggregator.replicas=0" }}
{{- end }}

{{- /* Lets the aggregators verify agent tokens and find the nodes that need an agent. Pass true to also allow writing policy reports. */}}
{{- define "tiercel.aggregatorRules" -}}
- {apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}
- {apiGroups: [""], resources: [nodes], verbs: [get, list]}
{{- if . }}
- {apiGroups: [wgpolicyk8s.io], resources: [policyreports, clusterpolicyreports], verbs: [create]}
- apiGroups: [wgpolicyk8s.io]
  resources: [policyreports, clusterpolicyreports]
  resourceNames: [falco-policy-report, falco-cluster-policy-report]
  verbs: [get, update]
{{- end }}
{{- end }}

{{- /* Lets the shared configuration use the chart's secrets for it, and the volumes that the user mounts. */}}
{{- define "tiercel.directories" -}}
{{- $readable := list "/etc/tiercel/certs/http-input-token" "/etc/tiercel/falco/outputs" "/run/tiercel" }}
{{- $writable := list }}
{{- range .Values.aggregator.volumeMounts }}
  {{- $readable = append $readable .mountPath }}
  {{- if not .readOnly }}{{ $writable = append $writable .mountPath }}{{ end }}
{{- end }}
{{- range $key, $paths := dict "secrets" $readable "outputs" $writable "backups" $writable }}
{{ $key }}: {{ dig "directories" $key list ($.Values.aggregator.config | default dict) | concat $paths | default list | toJson }}
{{- end }}
{{- end }}

{{- define "tiercel.aggregatorConfig" -}}
{{- $name := include "tiercel.name" . -}}
listen: {ingest: "[::]:5050", raft: "[::]:5051", http_input: "[::]:2801", api: "[::]:2802", metrics: "[::]:2804"{{ if include "tiercel.hasProxy" . }}, api_http: "[::]:2803"{{ end }}}
{{- if include "tiercel.hasOpenInput" . }}
http_input: {allow_unauthenticated: true}
{{- else }}
http_input: {token_file: /etc/tiercel/certs/http-input-token}
{{- end }}
tls: {ca_file: /etc/tiercel/certs/ca.crt, cert_file: /etc/tiercel/certs/tls.crt, key_file: /etc/tiercel/certs/tls.key}
agent_ca:
  cert_file: /etc/tiercel/certs/agent-ca.crt
  key_file: /etc/tiercel/certs/agent-ca.key
  kubernetes:
    service_account: {{ include "tiercel.namespace" . }}/{{ $name }}-agent
    audit_service_account: {{ include "tiercel.namespace" . }}/{{ $name }}-audit
    {{- with .Values.clusterName }}
    cluster: {{ quote . }}
    {{- end }}
cluster:
  bootstrap: true
  config_file: /etc/tiercel/config/shared.yaml
  members:
    {{- range $number := untilStep 1 (int .Values.aggregator.replicas | add1 | int) 1 }}
    {{- $host := printf "%s-aggregator-%d.%s-aggregator" $name $number $name }}
    - {id: {{ $number }}, raft: "{{ $host }}:5051", ingest: "{{ $host }}:5050"}
    {{- end }}
{{- with include "tiercel.externalUrl" . }}
external_url: {{ . }}
{{- end }}
{{- if .Values.falcoName }}
{{- /* Falco log pipelines already collect each alert from its agent, so printing it on the leader would duplicate it. */}}
route: {receiver: discard}
receivers: [{name: discard, mode: notify, file: {path: /dev/null}}]
{{- else }}
route: {receiver: log}
receivers: [{name: log, stdout: {}}]
{{- end }}
{{- end }}
