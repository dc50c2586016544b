{{/*
Normalizes `.Values`. Every template includes this first. `helm upgrade --reuse-values` ignores this chart's defaults, so they are
read from a copy in defaults.yaml. If the release replaces Falco, unrecognized values are collected in `.Values.falcoValues`, and
falco-values.yaml maps some of them to this chart's values. Otherwise, they are errors.
*/}}
{{- define "tiercel.values" -}}
{{- if not (hasKey .Values "falcoValues") }}
  {{- $defaults := .Files.Get "defaults.yaml" | fromYaml }}
  {{- $falco := omit .Values }}
  {{- range $key, $_ := $defaults }}
    {{- $_ := unset $falco $key }}
    {{- if kindIs "invalid" (index $.Values $key) }}{{ $_ := unset $.Values $key }}{{ include "tiercel.fillDefaults" (list $.Values $defaults) }}{{ end }}
  {{- end }}
  {{- include "tiercel.checkValues" (list $falco (keys $defaults)) }}
  {{- $falcoName := include "tiercel.defaultFalcoName" . }}
  {{- if not (or .Values.falcoName $falcoName) }}
    {{- /* A parent chart's `condition` usually refers to `enabled`. */}}
    {{- include "tiercel.rejectValues" (list (omit $falco "enabled") .) }}
    {{- $falco = dict }}
  {{- end }}
  {{- $_ := set .Values "falcoValues" $falco }}
  {{- $falco = deepCopy $falco }}
  {{- if eq (toString ($falco.falcosidekick).enabled) "false" }}{{ $_ := unset $falco "falcosidekick" }}{{ end }}
  {{- if eq (toString (($falco.falcosidekick).webui).enabled) "false" }}{{ $_ := unset $falco.falcosidekick "webui" }}{{ end }}
  {{- $_ := set .Values "sidekickValues" ($falco.falcosidekick | default dict) }}
  {{- $_ := set .Values "customRules" (.Values.customRules | default dict) }}
  {{- range list .Values.agent .Values.audit }}
    {{- $_ := set . "config" (.config | default dict) }}
    {{- include "tiercel.keepCustomRules" (list .config $.Values.customRules) }}
  {{- end }}
  {{- if $falco.resources }}{{ include "tiercel.fillResourceDefaults" $falco.resources }}{{ end }}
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
      {{- $current := get $section $key }}
      {{- if or (not $current) (deepEqual $current (get $default $key)) }}{{ $_ := set $section $key $value }}
      {{- else if kindIs "slice" $value }}{{ $_ := set $section $key (concat $current $value | uniq) }}{{ end }}
    {{- end }}
  {{- end }}
  {{- $_ := set .Values "falcoName" (.Values.falcoName | default $falcoName) }}
  {{- if eq (toString ((($falco.falcosidekick).webui).redis).storageEnabled) "false" }}
    {{- $_ := mergeOverwrite .Values.aggregator (dict "replicas" 1 "persistence" (dict "enabled" false)) }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Non-empty if the release replaces Falco: it already runs a `falco` container, is named after Falco, or sets a value that is specific to
Falco's chart. Only the container remains as evidence once an upgrade has reset the values.
*/}}
{{- define "tiercel.defaultFalcoName" -}}
{{- $installed := "" }}
{{- range (lookup "apps/v1" "DaemonSet" (include "tiercel.namespace" .) "").items }}
  {{- $labels := .spec.template.metadata.labels }}
  {{- if and (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (eq (first .spec.template.spec.containers).name "falco") }}
    {{- $installed = get $labels "app.kubernetes.io/name" }}
  {{- end }}
{{- end }}
{{- $names := list .Release.Name .Values.nameOverride .Values.fullnameOverride .Values.image }}
{{- $specific := pick .Values "falco" "falcoctl" "falcosidekick" "falcotalon" "falco-talon" "falcoHostnameEnv" "collectors" "driver" "ebpf"
  "fakeEventGenerator" "gvisor" "k8s-metacollector" "kubernetesSupport" "leastPrivileged" "mounts" "podPriorityClassName" "responseActions" "tty" }}
{{- if $installed }}{{ $installed }}{{ else if or $specific (contains "falco" (toJson $names)) }}falco{{ end }}
{{- end }}

{{/* Fails on any value that isn't null, which is how `--set` removes one. Takes (list VALUES ROOT). */}}
{{- define "tiercel.rejectValues" -}}
{{- range $name, $value := first . }}
  {{- if not (kindIs "invalid" $value) }}
    {{- $hint := "." }}
    {{- with get (omit ((last $).Files.Get "falco-values.yaml" | fromYaml) "nameOverride") $name }}{{ $hint = printf "; did you mean %s?" . }}{{ end }}
    {{- fail (printf "unknown value %s%s If these values are for Falco's chart, set falcoName=falco" $name $hint) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Appends the `customRules` that a user's `rules.files` doesn't list. Takes (list AGENT_CONFIG CUSTOM_RULES). */}}
{{- define "tiercel.keepCustomRules" -}}
{{- $rules := (first .).rules | default dict }}
{{- if and (last .) (hasKey $rules "files") }}
  {{- $directory := "/etc/tiercel/rules.d" }}
  {{- $listed := list }}{{ $missing := list }}
  {{- range $rules.files }}{{ $listed = append $listed (clean .) }}{{ end }}
  {{- range $name, $_ := last . }}
    {{- $path := printf "%s/%s" $directory $name }}
    {{- if not (or (has $directory $listed) (has $path $listed)) }}{{ $missing = append $missing $path }}{{ end }}
  {{- end }}
  {{- $_ := set $rules "files" (concat $rules.files (eq (len $missing) (len (last .)) | ternary (list $directory) $missing)) }}
{{- end }}
{{- end }}

{{/* Recursively fills in missing keys. Takes (list TARGET DEFAULTS). */}}
{{- define "tiercel.fillDefaults" -}}
{{- range $key, $default := last . }}
  {{- if not (hasKey (first $) $key) }}{{ $_ := set (first $) $key (deepCopy $default) }}
  {{- else if and (kindIs "map" $default) (kindIs "map" (get (first $) $key)) }}{{ include "tiercel.fillDefaults" (list (get (first $) $key) $default) }}{{ end }}
{{- end }}
{{- end }}

{{/*
The agent container's security context as JSON. With `--reuse-values`, any of its keys may be missing. Kubernetes rejects privileged
containers that set `allowPrivilegeEscalation: false`.
*/}}
{{- define "tiercel.agentSecurityContext" -}}
{{- $defaults := .Files.Get "defaults.yaml" | fromYaml }}
{{- $context := .Values.agent.securityContext | default dict | deepCopy }}
{{- include "tiercel.fillDefaults" (list $context $defaults.agent.securityContext) }}
{{- if $context.privileged }}{{ $_ := set $context "allowPrivilegeEscalation" true }}{{ end }}
{{- if .Values.response.enabled }}{{ $_ := set $context.capabilities "add" (append $context.capabilities.add "KILL" | uniq) }}{{ end }}
{{- toJson $context }}
{{- end }}

{{/* Fills in defaults for Falco's `resources`. Keeps the Falco chart's higher memory limit, which existing requests may rely on. */}}
{{- define "tiercel.fillResourceDefaults" -}}
{{- range $kind, $default := dict "requests" (dict "cpu" "100m" "memory" "128Mi") "limits" (dict "memory" "1Gi") }}
  {{- $configured := ternary (get $ $kind | default dict) $default (hasKey $ $kind) }}
  {{- range $name, $quantity := $default }}{{ if and $configured (not (hasKey $configured $name)) }}{{ $_ := set $configured $name $quantity }}{{ end }}{{ end }}
  {{- range $name, $quantity := $configured }}{{ if not $quantity }}{{ $_ := unset $configured $name }}{{ end }}{{ end }}
  {{- $_ := set $ $kind $configured }}
{{- end }}
{{- end }}

{{/* Rejects likely typos of this chart's value names, and Falco features whose removal would leave nodes less protected. */}}
{{- define "tiercel.checkValues" -}}
{{- $falco := first . }}
{{- range $name := without (keys $falco) "image" }}
  {{- range $known := last $ }}
    {{- range $i := until (len $known) }}
      {{- if regexMatch (printf "(?i)^%s(.{0,2}%s|..%s)$" (trunc $i $known) (substr (add1 $i | int) -1 $known) (substr (min (add $i 2) (len $known) | int) -1 $known)) $name }}
        {{- fail (printf "unknown value %s; did you mean %s?" $name $known) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $hint := "Keep a separate Falco release for it, forward that release's alerts to Tiercel (docs/tasks/http-input.md), and remove this value" }}
{{- range without (($falco.falco).load_plugins | default list) "container" "json" "k8saudit" "k8smeta" }}
  {{- fail (printf "falco.load_plugins: %s is not supported, so its rules would not match. %s" . $hint) }}
{{- end }}
{{- if or ($falco.gvisor).enabled (eq (toString ($falco.driver).kind) "gvisor") }}
  {{- fail (printf "gVisor is not supported, so its sandboxes would not be monitored. %s" $hint) }}
{{- else if or ($falco.responseActions).enabled ($falco.falcotalon).enabled }}
  {{- fail "Falco Talon would be removed. Either switch to the built-in response actions (response.enabled, docs/tasks/response.md), or keep Talon as a receiver: install it with its own chart and set falcosidekick.config.talon.address. Then remove this value" }}
{{- end }}
{{- end }}

{{/* The values for a component's pods to import, if any. falcosidekick's secrets are withheld from agents. */}}
{{- define "tiercel.importedValues" -}}
{{- $root := last . }}
{{- with $root.Values.falcoValues }}
  {{- $values := merge (dict "release" $root.Release.Name "rules" $root.Values.rules "customRules" dict) . }}
  {{- range keys $root.Values.customRules }}{{ $_ := set $values.customRules . "omitted" }}{{ end }}
  {{- /* The ConfigMap has the complete `directories` lists, which the import would replace with the user's additions. */}}
  {{- $config := get (get $root.Values (first $)) "config" | default dict }}
  {{- $_ := set $values (first $) (dict "config" (omit $config "directories")) }}
  {{- if eq (first $) "agent" }}{{ $_ := set $values "falcosidekick" (pick (.falcosidekick | default dict) "enabled") }}{{ end }}
  {{- toYaml $values }}
{{- end }}
{{- end }}
