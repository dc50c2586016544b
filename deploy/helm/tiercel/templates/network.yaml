{{- include "tiercel.convertFalcoValues" . }}
{{- $name := include "tiercel.name" . }}
{{- if .Values.networkPolicy.enabled }}
# All ports of the aggregators require certificates or tokens. Only members need to reach each other by Raft.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-aggregator
  labels: {{- include "tiercel.labels" (list "aggregator" .) | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "tiercel.selector" (list "aggregator" .) | nindent 6 }}
  ingress:
    - ports: [{port: ingest}, {port: http-input}, {port: api}]
    - ports: [{port: raft}]
      from:
        - podSelector:
            matchLabels: {{- include "tiercel.selector" (list "aggregator" .) | nindent 14 }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-agent
  labels: {{- include "tiercel.labels" (list "agent" .) | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "tiercel.selector" (list "agent" .) | nindent 6 }}
  ingress:
    - ports: [{port: 8765}, {port: 5060}{{ with include "tiercel.auditPort" . }}, {port: {{ . }}}{{ end }}]
---
{{- end }}
{{- with .Values.ingress }}
{{- if .enabled }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  labels: {{- include "tiercel.labels" (list "aggregator" $) | nindent 4 }}
  annotations: {{- toYaml .annotations | nindent 4 }}
spec:
  {{- with .className }}
  ingressClassName: {{ . }}
  {{- end }}
  {{- with .tlsSecretName }}
  tls: [{hosts: [{{ $.Values.ingress.host }}], secretName: {{ . }}}]
  {{- end }}
  rules:
    - host: {{ required "ingress.host is required" .host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {service: {name: {{ $name }}, port: {name: api}}}
---
{{- end }}
{{- end }}
{{- with .Values.httpRoute }}
{{- if .enabled }}
# The gateway must connect by HTTPS: see BackendTLSPolicy in its documentation.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ $name }}
  labels: {{- include "tiercel.labels" (list "aggregator" $) | nindent 4 }}
spec:
  parentRefs: {{- toYaml .parentRefs | nindent 4 }}
  hostnames: [{{ required "httpRoute.host is required" .host }}]
  rules:
    - backendRefs: [{name: {{ $name }}, port: 2802}]
{{- end }}
{{- end }}
