{{/*
Completes `.Values`; every template begins with it. `helm upgrade --reuse-values` omits the defaults of this chart, so they are
read from their copy. `.Values.ofFalco` gets the values that are not ours, of which falco-values.yaml maps some to ours.
*/}}
{{- define "tiercel.values" -}}
{{- if not (hasKey .Values "ofFalco") }}
  {{- $defaults := .Files.Get "defaults.yaml" | fromYaml }}
  {{- $falco := omit .Values "global" }}
  {{- range $key, $_ := $defaults }}
    {{- $_ := unset $falco $key }}
    {{- if kindIs "invalid" (index $.Values $key) }}{{ $_ := unset $.Values $key }}{{ include "tiercel.fill" (list $.Values $defaults) }}{{ end }}
  {{- end }}
  {{- include "tiercel.checkValues" (list $falco (keys $defaults)) }}
  {{- $_ := set .Values "ofFalco" $falco }}
  {{- $falco = deepCopy $falco }}
  {{- if eq (toString ($falco.falcosidekick).enabled) "false" }}{{ $_ := unset $falco "falcosidekick" }}{{ end }}
  {{- if eq (toString (($falco.falcosidekick).webui).enabled) "false" }}{{ $_ := unset $falco.falcosidekick "webui" }}{{ end }}
  {{- $_ := set .Values "ofSidekick" ($falco.falcosidekick | default dict) }}
  {{- $_ := set .Values "customRules" (.Values.customRules | default dict) }}
  {{- if $falco.resources }}{{ include "tiercel.completeResources" $falco.resources }}{{ end }}
  {{- range $from, $to := .Files.Get "falco-values.yaml" | fromYaml }}
    {{- $value := $falco }}
    {{- range splitList "." $from }}
      {{- if kindIs "map" $value }}{{ $value = get $value . }}{{ else if kindIs "slice" $value }}{{ $value = first $value }}{{ else }}{{ $value = "" }}{{ end }}
    {{- end }}
    {{- if $value }}
      {{- $section := $.Values }}{{ $default := $defaults }}{{ $key := splitList "." $to | last }}
      {{- range splitList "." $to | initial }}
        {{- $section = get (set $section . (get $section . | default dict)) . }}{{ $default = get $default . | default dict }}
      {{- end }}
      {{- $own := get $section $key }}
      {{- if or (not $own) (deepEqual $own (get $default $key)) }}{{ $_ := set $section $key $value }}
      {{- else if kindIs "slice" $value }}{{ $_ := set $section $key (concat $own $value | uniq) }}{{ end }}
    {{- end }}
  {{- end }}
  {{- if and (not .Values.falcoName) (or .Values.ofFalco (contains "falco" .Release.Name)) }}{{ $_ := set .Values "falcoName" "falco" }}{{ end }}
  {{- if eq (toString ((($falco.falcosidekick).webui).redis).storageEnabled) "false" }}
    {{- $_ := mergeOverwrite .Values.aggregator (dict "replicas" 1 "persistence" (dict "enabled" false)) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Adds the keys of the second map that the first lacks, at any depth. */}}
{{- define "tiercel.fill" -}}
{{- range $key, $default := last . }}
  {{- if not (hasKey (first $) $key) }}{{ $_ := set (first $) $key (deepCopy $default) }}
  {{- else if and (kindIs "map" $default) (kindIs "map" (get (first $) $key)) }}{{ include "tiercel.fill" (list (get (first $) $key) $default) }}{{ end }}
{{- end }}
{{- end }}

{{/*
The security context of the agent's container, as JSON. With `--reuse-values`, the values may lack all or some of its keys.
Kubernetes refuses a privileged container that forbids the escalation of privileges.
*/}}
{{- define "tiercel.agentSecurityContext" -}}
{{- $defaults := .Files.Get "defaults.yaml" | fromYaml }}
{{- $context := .Values.agent.securityContext | default dict | deepCopy }}
{{- include "tiercel.fill" (list $context $defaults.agent.securityContext) }}
{{- if $context.privileged }}{{ $_ := set $context "allowPrivilegeEscalation" true }}{{ end }}
{{- if .Values.response.enabled }}{{ $_ := set $context.capabilities "add" (append $context.capabilities.add "KILL" | uniq) }}{{ end }}
{{- toJson $context }}
{{- end }}

{{/* Falco's chart has a higher limit, which requests may need. */}}
{{- define "tiercel.completeResources" -}}
{{- range $kind, $default := dict "requests" (dict "cpu" "100m" "memory" "128Mi") "limits" (dict "memory" "1Gi") }}
  {{- $given := ternary (get $ $kind | default dict) $default (hasKey $ $kind) }}
  {{- range $name, $quantity := $default }}{{ if and $given (not (hasKey $given $name)) }}{{ $_ := set $given $name $quantity }}{{ end }}{{ end }}
  {{- range $name, $quantity := $given }}{{ if not $quantity }}{{ $_ := unset $given $name }}{{ end }}{{ end }}
  {{- $_ := set $ $kind $given }}
{{- end }}
{{- end }}

{{/* Fails for a name that differs from one of ours by a letter, and if the node would be less protected than with Falco. */}}
{{- define "tiercel.checkValues" -}}
{{- $falco := first . }}
{{- range $name := without (keys $falco) "image" }}
  {{- range $own := last $ }}
    {{- range $at := until (len $own) }}
      {{- if regexMatch (printf "(?i)^%s(.{0,2}%s|..%s)$" (trunc $at $own) (substr (add1 $at | int) -1 $own) (substr (min (add $at 2) (len $own) | int) -1 $own)) $name }}
        {{- fail (printf "unknown value %s; did you mean %s?" $name $own) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $hint := "Keep a release of Falco for this, let it send its alerts to Tiercel (docs/tasks/http-input.md), and remove the value here" }}
{{- range without (($falco.falco).load_plugins | default list) "container" "json" "k8saudit" "k8smeta" }}
  {{- fail (printf "falco.load_plugins: %s is not supported, so its rules would not match. %s" . $hint) }}
{{- end }}
{{- if or ($falco.gvisor).enabled (eq (toString ($falco.driver).kind) "gvisor") }}
  {{- fail (printf "gVisor is not supported, so its sandboxes would not be monitored. %s" $hint) }}
{{- else if or ($falco.responseActions).enabled ($falco.falcotalon).enabled }}
  {{- fail "Falco Talon would be removed. Either let the agents kill, pause and isolate (response.enabled, docs/tasks/response.md), or keep Talon as a receiver: install it with its own chart and set falcosidekick.config.talon.address. Then remove the value here" }}
{{- end }}
{{- end }}

{{/* Values that the pods of a component import, or nothing. Agents do not get the secrets of falcosidekick. */}}
{{- define "tiercel.importedValues" -}}
{{- $root := last . }}
{{- with $root.Values.ofFalco }}
  {{- $values := merge (dict "release" $root.Release.Name "rules" $root.Values.rules "customRules" dict) . }}
  {{- range keys $root.Values.customRules }}{{ $_ := set $values.customRules . "omitted" }}{{ end }}
  {{- $_ := set $values (first $) (pick (get $root.Values (first $)) "config") }}
  {{- if eq (first $) "agent" }}{{ $_ := set $values "falcosidekick" (pick (.falcosidekick | default dict) "enabled") }}{{ end }}
  {{- toYaml $values }}
{{- end }}
{{- end }}
