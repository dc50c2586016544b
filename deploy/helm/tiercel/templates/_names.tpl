{{- define "tiercel.name" }}{{ default .Release.Name .Values.fullnameOverride | trunc 40 | trimSuffix "-" }}{{ end }}
{{- define "tiercel.namespace" }}{{ default .Release.Namespace .Values.namespaceOverride }}{{ end }}

{{/*
Selector labels. Takes (list COMPONENT ROOT). Omits the name label, because it depends on the values and a DaemonSet's selector is
immutable.
*/}}
{{- define "tiercel.selector" -}}
{{- dict "app.kubernetes.io/part-of" "tiercel" "app.kubernetes.io/instance" (last .).Release.Name "app.kubernetes.io/component" (first .) | toJson }}
{{- end }}

{{/* Common labels. Takes (list COMPONENT [EXTRA_LABELS] ROOT). */}}
{{- define "tiercel.labels" -}}
{{- $name := eq (first .) "agent" | ternary (last .).Values.falcoName "" | default "tiercel" }}
{{- $common := dict "app.kubernetes.io/name" $name "app.kubernetes.io/version" (last .).Chart.AppVersion "app.kubernetes.io/managed-by" (last .).Release.Service }}
{{- merge (include "tiercel.selector" . | fromJson) $common (eq (len .) 3 | ternary (index . 1) dict | default dict) (last .).Values.commonLabels | toJson }}
{{- end }}

{{/* Object metadata. Takes (list NAME COMPONENT [EXTRA_LABELS] ROOT). Callers can append more metadata keys. */}}
{{- define "tiercel.metadata" -}}
metadata:
  name: {{ first . }}
  namespace: {{ include "tiercel.namespace" (last .) }}
  labels: {{ include "tiercel.labels" (rest .) }}
{{- end }}

{{- define "tiercel.repository" -}}
{{- (last .).Values.global.imageRegistry | default (last .).Values.images.registry | trimSuffix "/" }}/tiercel-{{ first . }}
{{- end }}

{{/* A component's image. Released charts pin their images by digest. */}}
{{- define "tiercel.image" -}}
{{- $images := (last .).Values.images }}
{{- $digest := get ((last .).Chart.Annotations | default dict | toJson | fromJson) (printf "tiercel/%s-digest" (first .)) -}}
image: {{ include "tiercel.repository" . }}:{{ $images.tag | default (list (last .).Chart.AppVersion $digest | compact | join "@") }}
imagePullPolicy: {{ $images.pullPolicy }}
{{- end }}

{{/* A component's scheduling constraints: the configured ones, restricted to supported nodes. */}}
{{- define "tiercel.placement" -}}
{{- $values := get (last .).Values (first .) }}
{{- $requirements := list (dict "key" "kubernetes.io/os" "operator" "In" "values" (list "linux")) }}
{{- with (last .).Values.images.architectures }}{{ $requirements = append $requirements (dict "key" "kubernetes.io/arch" "operator" "In" "values" .) }}{{ end }}
{{- with get ($values.nodeSelector | default dict) "kubernetes.io/arch" }}
  {{- if not (has . ((last $).Values.images.architectures | default (list .))) }}{{ fail (printf "no pods can be scheduled: images.architectures does not include %s, which nodeSelector requires" .) }}{{ end }}
{{- end }}
{{- range $key, $value := eq (first .) "agent" | ternary (dict "eks.amazonaws.com/compute-type" "fargate" "type" "virtual-kubelet") dict }}
  {{- $requirements = append $requirements (dict "key" $key "operator" "NotIn" "values" (list $value)) }}
{{- end }}
{{- $affinity := merge (deepCopy ($values.affinity | default dict)) (fromYaml "nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{}]}}") }}
{{- range $affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms }}
  {{- $_ := set . "matchExpressions" (concat (.matchExpressions | default list) $requirements) }}
{{- end }}
{{- $pod := merge (pick $values "tolerations" "nodeSelector") (pick (last .).Values "imagePullSecrets") (dict "affinity" $affinity) }}
{{- range $key, $value := $pod }}{{ if not $value }}{{ $_ := unset $pod $key }}{{ end }}{{ end }}
{{- toYaml $pod }}
{{- end }}

{{/* Security context for unprivileged containers. */}}
{{- define "tiercel.unprivileged" -}}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{/* Security context for unprivileged pods. OpenShift assigns the user ID itself. */}}
{{- define "tiercel.unprivilegedPod" -}}
securityContext:
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}
  {{- if not (.Capabilities.APIVersions.Has "security.openshift.io/v1") }}
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  {{- end }}
{{- end }}

{{/* The command that converts Falco values to a component's configuration, and the volume mounts it needs. */}}
{{- define "tiercel.import" -}}
tiercelctl config import falco-values /etc/tiercel/falco/values.yaml --daemon={{ . }} --variables=/etc/tiercel/falco/variables
{{- "" }} --base=/etc/tiercel/config/{{ . }}.yaml --output-dir=/run/tiercel
{{- end }}
{{- define "tiercel.importMounts" -}}
- {name: tiercel-falco, mountPath: /etc/tiercel/falco/values.yaml, subPath: values.yaml, readOnly: true}
- {name: tiercel-variables, mountPath: /etc/tiercel/falco/variables, readOnly: true}
- {name: tiercel-imported, mountPath: /run/tiercel}
{{- end }}

{{/* A ClusterRole and its binding. Takes (list SERVICE_ACCOUNT RULES COMPONENT ROOT). */}}
{{- define "tiercel.clusterRole" -}}
{{- $namespace := include "tiercel.namespace" (last .) }}
{{- $metadata := printf "metadata: {name: %s-%s, labels: %s}" $namespace (first .) (include "tiercel.labels" (slice . 2)) -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ $metadata }}
rules: {{- index . 1 | trim | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
{{ $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $namespace }}-{{ first . }}}
subjects: [{kind: ServiceAccount, name: {{ first . }}, namespace: {{ $namespace }}}]
{{- end }}

{{/* The Service name that the falcosidekick chart would use. Its web UI Service adds a `-ui` suffix. */}}
{{- define "tiercel.sidekickName" -}}
{{- $defaultName := contains "falcosidekick" .Release.Name | ternary .Release.Name (printf "%s-falcosidekick" .Release.Name) }}
{{- .Values.sidekickService.name | default $defaultName | trunc 63 | trimSuffix "-" }}
{{- end }}

{{/*
Non-empty if the HTTP input accepts alerts without a token, like falcosidekick. The main aggregator Service exposes the same port, so
the token is still required if that Service is reachable from outside the cluster.
*/}}
{{- define "tiercel.hasOpenInput" -}}
{{- $service := .Values.sidekickService }}
{{- if and $service.enabled (not $service.requireToken) (eq .Values.aggregator.service.type "ClusterIP") }}yes{{ end }}
{{- end }}

{{/* The audit webhook port from `agent.config`, if any. */}}
{{- define "tiercel.auditPort" -}}
{{- dig "kubernetes_audit" "webhook" "listen" "" .Values.agent.config | splitList ":" | last }}
{{- end }}

{{/* Non-empty if the aggregators also serve the web UI over plain HTTP. */}}
{{- define "tiercel.hasProxy" }}{{ if or .Values.ingress.enabled .Values.httpRoute.enabled .Values.uiService.enabled }}yes{{ end }}{{ end }}

{{/* The web UI's external URL, if known. Wildcard hosts are skipped because they can't be linked to. */}}
{{- define "tiercel.externalUrl" -}}
{{- $hosts := list }}
{{- range list .Values.ingress .Values.httpRoute }}
  {{- if and .enabled .host (not (contains "*" .host)) }}{{ $hosts = append $hosts .host }}{{ end }}
{{- end }}
{{- with first $hosts }}https://{{ . }}{{ end }}
{{- end }}
