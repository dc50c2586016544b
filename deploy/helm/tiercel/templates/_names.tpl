{{- define "tiercel.name" }}{{ default .Release.Name .Values.fullnameOverride | trunc 40 | trimSuffix "-" }}{{ end }}
{{- define "tiercel.namespace" }}{{ default .Release.Namespace .Values.namespaceOverride }}{{ end }}

{{/*
Labels by which services and policies select pods. The argument is a list: the component and the root. The label with the name is
not among them, because it depends on the values, and the selector of a DaemonSet cannot change.
*/}}
{{- define "tiercel.selector" -}}
{{- dict "app.kubernetes.io/part-of" "tiercel" "app.kubernetes.io/instance" (last .).Release.Name "app.kubernetes.io/component" (first .) | toJson }}
{{- end }}

{{/* The same with more labels, which can be a third item in the middle. */}}
{{- define "tiercel.labels" -}}
{{- $name := eq (first .) "agent" | ternary (last .).Values.falcoName "" | default "tiercel" }}
{{- $own := dict "app.kubernetes.io/name" $name "app.kubernetes.io/version" (last .).Chart.AppVersion "app.kubernetes.io/managed-by" (last .).Release.Service }}
{{- merge (include "tiercel.selector" . | fromJson) $own (eq (len .) 3 | ternary (index . 1) dict | default dict) | toJson }}
{{- end }}

{{/* The metadata of an object, whose name is the first item. Further keys can follow. */}}
{{- define "tiercel.metadata" -}}
metadata:
  name: {{ first . }}
  namespace: {{ include "tiercel.namespace" (last .) }}
  labels: {{ include "tiercel.labels" (rest .) }}
{{- end }}

{{/* The image of a program. A release of the chart has the digests of its images. */}}
{{- define "tiercel.image" -}}
{{- $images := (last .).Values.images }}
{{- $digest := get ((last .).Chart.Annotations | default dict | toJson | fromJson) (printf "tiercel/%s-digest" (first .)) -}}
image: {{ $images.registry }}/tiercel-{{ first . }}:{{ $images.tag | default (list (last .).Chart.AppVersion $digest | compact | join "@") }}
imagePullPolicy: {{ $images.pullPolicy }}
{{- end }}

{{/* Where the pods of a component run: as configured, and only on nodes that can run them. */}}
{{- define "tiercel.placement" -}}
{{- $values := get (last .).Values (first .) }}
{{- $needs := list (dict "key" "kubernetes.io/os" "operator" "In" "values" (list "linux")) }}
{{- with (last .).Values.images.architectures }}{{ $needs = append $needs (dict "key" "kubernetes.io/arch" "operator" "In" "values" .) }}{{ end }}
{{- with get ($values.nodeSelector | default dict) "kubernetes.io/arch" }}
  {{- if not (has . ((last $).Values.images.architectures | default (list .))) }}{{ fail (printf "no pod would run: images.architectures lacks %s of the nodeSelector" .) }}{{ end }}
{{- end }}
{{- range $key, $value := eq (first .) "agent" | ternary (dict "eks.amazonaws.com/compute-type" "fargate" "type" "virtual-kubelet") dict }}
  {{- $needs = append $needs (dict "key" $key "operator" "NotIn" "values" (list $value)) }}
{{- end }}
{{- $affinity := merge (deepCopy ($values.affinity | default dict)) (fromYaml "nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{}]}}") }}
{{- range $affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms }}
  {{- $_ := set . "matchExpressions" (concat (.matchExpressions | default list) $needs) }}
{{- end }}
{{- $pod := merge (pick $values "tolerations" "nodeSelector") (pick (last .).Values "imagePullSecrets") (dict "affinity" $affinity) }}
{{- range $key, $value := $pod }}{{ if not $value }}{{ $_ := unset $pod $key }}{{ end }}{{ end }}
{{- toYaml $pod }}
{{- end }}

{{/* Settings of a container that needs no privileges. */}}
{{- define "tiercel.unprivileged" -}}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{/* Settings of pods that need no privileges. OpenShift chooses the user. */}}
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

{{/* The command that converts Falco's values to the configuration of a component, and the mounts that it needs. */}}
{{- define "tiercel.import" -}}
tiercelctl config import falco-values /etc/tiercel/falco/values.yaml --daemon={{ . }} --variables=/etc/tiercel/falco/variables
{{- "" }} --base=/etc/tiercel/config/{{ . }}.yaml --output-dir=/run/tiercel
{{- end }}
{{- define "tiercel.importMounts" -}}
- {name: tiercel-falco, mountPath: /etc/tiercel/falco/values.yaml, subPath: values.yaml, readOnly: true}
- {name: tiercel-variables, mountPath: /etc/tiercel/falco/variables, readOnly: true}
- {name: tiercel-imported, mountPath: /run/tiercel}
{{- end }}

{{/* A ClusterRole with its binding. The arguments are the name of the service account, the rules, the component and the root. */}}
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

{{/* The name that the chart of falcosidekick gives its Service. That of the web UI has the suffix `-ui`. */}}
{{- define "tiercel.sidekickName" -}}
{{- $ofRelease := contains "falcosidekick" .Release.Name | ternary .Release.Name (printf "%s-falcosidekick" .Release.Name) }}
{{- .Values.sidekickService.name | default $ofRelease | trunc 63 | trimSuffix "-" }}
{{- end }}

{{/*
Not empty if the HTTP input accepts alerts without a token, as falcosidekick does. The Service of the aggregators has that port
too, so the token stays if that Service leads out of the cluster.
*/}}
{{- define "tiercel.hasOpenInput" -}}
{{- $service := .Values.sidekickService }}
{{- if and $service.enabled (not $service.requireToken) (eq .Values.aggregator.service.type "ClusterIP") }}yes{{ end }}
{{- end }}

{{/* The port of the agents for audit events in `agent.config`, or nothing. */}}
{{- define "tiercel.auditPort" -}}
{{- dig "kubernetes_audit" "webhook" "listen" "" .Values.agent.config | splitList ":" | last }}
{{- end }}

{{/* Not empty if the aggregators serve the web UI without TLS too. */}}
{{- define "tiercel.hasProxy" }}{{ if or .Values.ingress.enabled .Values.httpRoute.enabled .Values.uiService.enabled }}yes{{ end }}{{ end }}

{{/* The URL of the web UI behind the proxy, or nothing. A host name with a wildcard is no address. */}}
{{- define "tiercel.externalUrl" -}}
{{- $hosts := list }}
{{- range list .Values.ingress .Values.httpRoute }}
  {{- if and .enabled .host (not (contains "*" .host)) }}{{ $hosts = append $hosts .host }}{{ end }}
{{- end }}
{{- with first $hosts }}https://{{ . }}{{ end }}
{{- end }}
