{{- include "tiercel.values" . }}
{{- if .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
{{- $name := printf "%s-agent" (include "tiercel.name" .) }}
{{- $context := include "tiercel.agentSecurityContext" . | fromJson }}
apiVersion: security.openshift.io/v1
kind: SecurityContextConstraints
metadata: {name: {{ include "tiercel.namespace" . }}-{{ $name }}, labels: {{ include "tiercel.labels" (list "agent" .) }}}
users: ["system:serviceaccount:{{ include "tiercel.namespace" . }}:{{ $name }}"]
groups: []
allowHostPID: true
allowHostDirVolumePlugin: true
allowHostIPC: false
allowHostNetwork: false
allowHostPorts: false
allowPrivilegedContainer: {{ $context.privileged | default false }}
allowPrivilegeEscalation: {{ $context.allowPrivilegeEscalation }}
allowedCapabilities: {{ toJson $context.capabilities.add }}
requiredDropCapabilities: []
readOnlyRootFilesystem: {{ $context.readOnlyRootFilesystem }}
seccompProfiles: [{{ if $context.seccompProfile }}"*"{{ else }}runtime/default{{ end }}]
runAsUser: {type: RunAsAny}
fsGroup: {type: RunAsAny}
supplementalGroups: {type: RunAsAny}
seLinuxContext: {type: RunAsAny}
volumes: [configMap, secret, hostPath, projected, emptyDir]
{{- end }}
