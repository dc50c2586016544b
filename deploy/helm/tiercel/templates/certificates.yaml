{{- include "tiercel.values" . }}
{{- if and .Values.certificates.create .Values.aggregator.replicas }}
{{- $name := printf "%s-certificates" (include "tiercel.name" .) }}
{{- $metadata := include "tiercel.metadata" (list $name "certificates" .) }}
{{- $pod := include "tiercel.certificatesPod" . }}
apiVersion: v1
kind: ServiceAccount
{{ $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ $metadata }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ range list "ca" "aggregator" "agent" }}{{ include "tiercel.name" $ }}-{{ . }}, {{ end }}]
    verbs: [get, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ include "tiercel.namespace" . }}}]
---
# Jobs are immutable, so the name includes a hash of the pod template.
apiVersion: batch/v1
kind: Job
{{ include "tiercel.metadata" (list (printf "%s-%s" $name (sha256sum $pod | trunc 8)) "certificates" .) }}
spec:
  backoffLimit: 20
  template: {{- $pod | nindent 4 }}
---
apiVersion: batch/v1
kind: CronJob
{{ $metadata }}
spec:
  # Certificates are valid for a year and are renewed within 30 days of expiry.
  schedule: "17 3 * * 1"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    {{- with .Values.commonLabels }}
    metadata: {labels: {{ toJson . }}}
    {{- end }}
    spec:
      template: {{- $pod | nindent 8 }}
{{- end }}

{{- define "tiercel.certificatesPod" -}}
{{- $name := include "tiercel.name" . -}}
metadata: {labels: {{ merge (include "tiercel.selector" (list "certificates" .) | fromJson) .Values.commonLabels | toJson }}}
spec:
  serviceAccountName: {{ $name }}-certificates
  restartPolicy: OnFailure
  {{- include "tiercel.unprivilegedPod" . | nindent 2 }}
  {{- include "tiercel.placement" (list "aggregator" .) | nindent 2 }}
  containers:
    - name: certificates
      {{- include "tiercel.image" (list "aggregator" .) | nindent 6 }}
      command:
        - tiercel-certs
        - kubernetes
        - {{ $name }}
        - --trust-domain={{ .Values.certificates.trustDomain }}
        # Issue certificates for the maximum replica count, so that members can be added later.
        - --replicas=5
        {{- range list "" (printf ".%s" (include "tiercel.namespace" .)) (printf ".%s.svc" (include "tiercel.namespace" .)) }}
        - --dns={{ $name }}{{ . }}
        {{- end }}
        {{- range compact (concat (list .Values.ingress.host .Values.httpRoute.host) .Values.certificates.dnsNames) }}
        - --dns={{ trimPrefix "*." . }}
        {{- end }}
      {{- include "tiercel.unprivileged" . | nindent 6 }}
      volumeMounts: [{name: memory, mountPath: /tmp}]
      resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {memory: 64Mi}}
  volumes: [{name: memory, emptyDir: {medium: Memory, sizeLimit: 1Mi}}]
{{- end }}
