{{- define "tiercel.name" }}{{ default .Release.Name .Values.fullnameOverride | trunc 40 | trimSuffix "-" }}{{ end }}

{{/* Labels by which services and policies select pods. The argument is a list: the component and the root. */}}
{{- define "tiercel.selector" -}}
app.kubernetes.io/name: tiercel
app.kubernetes.io/instance: {{ (index . 1).Release.Name }}
app.kubernetes.io/component: {{ index . 0 }}
{{- end }}

{{- define "tiercel.labels" -}}
{{ include "tiercel.selector" . }}
app.kubernetes.io/version: {{ (index . 1).Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ (index . 1).Release.Service }}
{{- end }}

{{/* The image of a program. */}}
{{- define "tiercel.image" -}}
{{- $images := (index . 1).Values.images -}}
image: {{ $images.registry }}/tiercel-{{ index . 0 }}:{{ default (index . 1).Chart.AppVersion $images.tag }}
imagePullPolicy: {{ $images.pullPolicy }}
{{- end }}

{{/* Settings of a container that needs no privileges. */}}
{{- define "tiercel.unprivileged" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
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

{{/* The port of the agents for audit events, or nothing. */}}
{{- define "tiercel.auditPort" -}}
{{- dig "kubernetes_audit" "webhook" "listen" "" .Values.agent.config | splitList ":" | last }}
{{- end }}
