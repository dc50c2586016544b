{{- include "tiercel.values" . }}
{{- range $index, $entry := .Values.extraObjects }}
{{- range regexSplit "(?m)^---" (tpl (kindIs "string" $entry | ternary $entry (toYaml $entry)) $) -1 }}
{{- with fromYaml . }}
{{- if not .kind }}{{ fail (printf "extraObjects[%d]: %s" $index (.Error | default "kind is required")) }}{{ end }}
{{- $labels := merge dict ((.metadata).labels | default dict) $.Values.commonLabels }}
---
{{ mergeOverwrite . (empty $labels | ternary dict (dict "metadata" (dict "labels" $labels))) | toYaml }}
{{- end }}
{{- end }}
{{- end }}
