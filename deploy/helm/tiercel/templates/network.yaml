{{- include "tiercel.values" . }}
{{- $name := include "tiercel.name" . }}
{{- $aggregator := list "aggregator" . }}
{{- $selector := include "tiercel.selector" $aggregator }}
{{- $scrapers := .Values.networkPolicy.scrapers }}
{{- if and $scrapers (not .Values.networkPolicy.enabled) }}
  {{- fail "networkPolicy.scrapers has no effect without networkPolicy.enabled" }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
# The aggregators require certificates or tokens, except on the port of the HTTP input: for /metrics, and for the senders of
# `sidekickService`. Only members need to reach each other by Raft.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "tiercel.metadata" (prepend $aggregator (printf "%s-aggregator" $name)) }}
spec:
  podSelector: {matchLabels: {{ $selector }}}
  ingress:
    - ports: [{port: ingest, protocol: TCP}, {port: api, protocol: TCP}]
    - {ports: [{port: http-input, protocol: TCP}]{{ with $scrapers }}, from: {{ toJson . }}{{ end }}}
    - {ports: [{port: raft, protocol: TCP}], from: [{podSelector: {matchLabels: {{ $selector }}}}]}
    {{- if include "tiercel.hasProxy" . }}
    - {ports: [{port: api-http, protocol: TCP}]{{ with .Values.networkPolicy.proxies }}, from: {{ toJson . }}{{ end }}}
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
    {{- /* A further Service for the port of the metrics must not open that port to all. */}}
    - ports: [{{ range without (toStrings $ports | uniq) "8765" "metrics" }}{port: {{ . }}, protocol: TCP}, {{ end }}]
{{- end }}
{{- with .Values.sidekickService }}
{{- if .enabled }}
{{- $sidekickName := include "tiercel.sidekickName" $ }}
{{- if eq $sidekickName $name }}
  {{- fail (printf "two Services would have the name %s: set fullnameOverride to another name" $name) }}
{{- end }}
---
# Prometheus scrapes the aggregators through another Service, and would count each alert twice with an annotation here.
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
# Clients from outside of the cluster get the port with TLS, which redirects http://.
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
{{- /* This Ingress claims the whole host, which other applications may share if Falco's Ingress has only a path of it. */}}
{{- $ofFalco := (($.Values.ofSidekick.webui).ingress).hosts | default list | first | default dict }}
{{- range eq (toString $ofFalco.host) (toString .host) | ternary $ofFalco.paths list }}
  {{- $path := kindIs "map" . | ternary . (dict "path" .) }}
  {{- if not (has ($path.path | default "/") (list "/" "/*")) }}
    {{- fail (printf "falcosidekick.webui.ingress has the path %s, but this chart's Ingress takes all paths of its host. Give the web UI a host of its own with the path /, and without annotations that rewrite it. Or disable this Ingress and create your own: see `Web UI behind a proxy` in docs/tasks/chart.md" $path.path) }}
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
  {{- with .tlsSecretName }}
  tls: [{hosts: {{ list $.Values.ingress.host | compact | toJson }}, secretName: {{ . }}}]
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
# With the defaults of the API server, which Argo CD would show as a difference.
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
