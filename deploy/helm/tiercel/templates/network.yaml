{{- include "tiercel.values" . }}
{{- $name := include "tiercel.name" . }}
{{- $aggregator := list "aggregator" . }}
{{- $selector := include "tiercel.selector" $aggregator }}
{{- $scrapers := .Values.networkPolicy.scrapers }}
{{- if and $scrapers (not .Values.networkPolicy.enabled) }}
  {{- fail "networkPolicy.scrapers has no effect without networkPolicy.enabled" }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
{{- if .Values.aggregator.replicas }}
# The aggregators require a certificate or token, except for /metrics and `sidekickService` senders on the HTTP input port. Only
# members need access to the Raft port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "tiercel.metadata" (prepend $aggregator (printf "%s-aggregator" $name)) }}
spec:
  podSelector: {matchLabels: {{ $selector }}}
  ingress:
    - ports: [{port: ingest, protocol: TCP}, {port: api, protocol: TCP}]
    - {ports: [{port: http-input, protocol: TCP}, {port: metrics, protocol: TCP}]{{ with $scrapers }}, from: {{ toJson . }}{{ end }}}
    - {ports: [{port: raft, protocol: TCP}], from: [{podSelector: {matchLabels: {{ $selector }}}}]}
    {{- if include "tiercel.hasProxy" . }}
    - {ports: [{port: api-http, protocol: TCP}]{{ with .Values.networkPolicy.proxies }}, from: {{ toJson . }}{{ end }}}
    {{- end }}
{{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "tiercel.metadata" (list (printf "%s-agent" $name) "agent" .) }}
spec:
  podSelector: {matchLabels: {{ include "tiercel.selector" (list "agent" .) }}}
  {{- $ports := list 5060 (include "tiercel.auditPort" . | default 9765) }}
  {{- range .Values.agent.services }}{{ range .ports }}{{ $ports = append $ports (default .port .targetPort) }}{{ end }}{{ end }}
  ingress:
    - {ports: [{port: 8765, protocol: TCP}]{{ with $scrapers }}, from: {{ toJson . }}{{ end }}}
    {{- /* An extra Service that targets the metrics port must not bypass `networkPolicy.scrapers`. */}}
    - ports: [{{ range without (toStrings $ports | uniq) "8765" "metrics" }}{port: {{ . }}, protocol: TCP}, {{ end }}]
{{- if .Values.audit.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "tiercel.metadata" (list (printf "%s-audit" $name) "audit" .) }}
spec:
  podSelector: {matchLabels: {{ include "tiercel.selector" (list "audit" .) }}}
  ingress:
    - {ports: [{port: metrics, protocol: TCP}]{{ with $scrapers }}, from: {{ toJson . }}{{ end }}}
    - ports: [{port: audit, protocol: TCP}]
{{- end }}
{{- end }}
{{- with .Values.sidekickService }}
{{- if .enabled }}
{{- $sidekickName := include "tiercel.sidekickName" $ }}
{{- if eq $sidekickName $name }}
  {{- fail (printf "two Services would be named %s; set fullnameOverride to a different name" $name) }}
{{- end }}
---
# Prometheus already scrapes the aggregators through their main Service. A scrape annotation here would double-count alerts.
apiVersion: v1
kind: Service
{{ include "tiercel.metadata" (prepend $aggregator $sidekickName) }}
  {{- with omit (.annotations | default dict) "prometheus.io/scrape" }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .type }}
  selector: {{ $selector }}
  ports: [{name: http, port: {{ .port }}, protocol: TCP, targetPort: http-input}]
{{- end }}
{{- end }}
{{- with .Values.uiService }}
{{- if .enabled }}
---
# External Service types target the TLS port, which redirects plain HTTP requests.
apiVersion: v1
kind: Service
{{ include "tiercel.metadata" (prepend $aggregator (printf "%s-ui" (include "tiercel.sidekickName" $))) }}
  {{- with .annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .type }}
  selector: {{ $selector }}
  ports: [{name: http, port: {{ .port }}, targetPort: {{ eq .type "ClusterIP" | ternary 2803 2802 }}{{ if eq .type "NodePort" }}, nodePort: {{ .nodePort }}{{ end }}}]
{{- end }}
{{- end }}
{{- if or .Values.ingress.enabled .Values.httpRoute.enabled }}
---
apiVersion: v1
kind: Service
{{ include "tiercel.metadata" (prepend $aggregator (printf "%s-proxy" $name)) }}
spec: {selector: {{ $selector }}, ports: [{name: http, port: 2803}]}
{{- end }}
{{- with .Values.ingress }}
{{- if .enabled }}
{{- /* This Ingress claims the entire host. If Falco's Ingress used a subpath, other applications may share that host. */}}
{{- $falcoHost := (($.Values.sidekickValues.webui).ingress).hosts | default list | first | default dict }}
{{- range eq (toString $falcoHost.host) (toString .host) | ternary $falcoHost.paths list }}
  {{- $path := kindIs "map" . | ternary . (dict "path" .) }}
  {{- if not (has ($path.path | default "/") (list "/" "/*")) }}
    {{- fail (printf "falcosidekick.webui.ingress uses path %s, but this chart's Ingress claims the entire host. Give the web UI a dedicated host with path / and no rewrite annotations, or disable this Ingress and create your own; see `Web UI behind a proxy` in docs/tasks/chart.md" $path.path) }}
  {{- end }}
{{- end }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
{{ include "tiercel.metadata" (prepend $aggregator $name) }}
  {{- with omit (.annotations | default dict) "nginx.ingress.kubernetes.io/backend-protocol" }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- with .className }}
  ingressClassName: {{ . }}
  {{- end }}
  {{- with .tls }}
  tls: {{ toJson . }}
  {{- end }}
  rules:
    - http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: {{ $name }}-proxy, port: {name: http}}}}]}
      {{- with .host }}
      host: {{ quote . }}
      {{- end }}
{{- end }}
{{- end }}
{{- with .Values.httpRoute }}
{{- if .enabled }}
---
# Spells out the API server's defaults, which Argo CD would otherwise report as drift.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
{{ include "tiercel.metadata" (prepend $aggregator $name) }}
spec:
  parentRefs: [{{ range .parentRefs }}{{ merge . (dict "group" "gateway.networking.k8s.io" "kind" "Gateway") | toJson }}, {{ end }}]
  hostnames: [{{ required "httpRoute.host is required" .host | quote }}]
  rules:
    - matches: [{path: {type: PathPrefix, value: /}}]
      backendRefs: [{group: "", kind: Service, name: {{ $name }}-proxy, port: 2803, weight: 1}]
{{- end }}
{{- end }}
