{{- include "tiercel.values" . }}
{{- $name := include "tiercel.name" . }}
{{- with .Values.monitoring.serviceMonitor }}
{{- if .enabled }}
{{- range $component := list "agent" (empty $.Values.aggregator.replicas | ternary "" "aggregator") ($.Values.audit.enabled | ternary "audit" "") | compact }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ include "tiercel.metadata" (list (printf "%s-%s" $name $component) $component $.Values.monitoring.serviceMonitor.labels $) }}
spec:
  selector: {matchLabels: {{ include "tiercel.selector" (list $component $) }}}
  endpoints:
    - {{ set (pick $.Values.monitoring.serviceMonitor "interval" "scrapeTimeout" "relabelings") "port" "metrics" | toJson }}
---
{{- end }}
{{- end }}
{{- end }}
{{- with .Values.monitoring.prometheusRule }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "tiercel.metadata" (list $name "aggregator" .labels $) }}
spec:
  {{- $.Files.Get "prometheus-rules.yaml" | replace "docs/reference/alerts.md" (.runbookUrl | default "docs/reference/alerts.md") | nindent 2 }}
---
{{- end }}
{{- end }}
{{- with .Values.monitoring.dashboards }}
{{- if .enabled }}
{{- range $path, $_ := $.Files.Glob "dashboards/*.json" }}
apiVersion: v1
kind: ConfigMap
{{ include "tiercel.metadata" (list (printf "%s-%s" $name (base $path | trimSuffix ".json")) "aggregator" $.Values.monitoring.dashboards.labels $) }}
  {{- with $.Values.monitoring.dashboards.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
data:
  {{ base $path }}: {{ $.Files.Get $path | toJson }}
---
{{- end }}
{{- end }}
{{- end }}
