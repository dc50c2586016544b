{{- include "tiercel.values" . }}
{{- if .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
{{- $name := printf "%s-agent" (include "tiercel.name" .) }}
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
allowPrivilegedContainer: false
allowPrivilegeEscalation: false
allowedCapabilities: [BPF, PERFMON, SYS_PTRACE, DAC_READ_SEARCH, DAC_OVERRIDE, SYS_CHROOT]
requiredDropCapabilities: []
readOnlyRootFilesystem: true
seccompProfiles: [runtime/default]
runAsUser: {type: RunAsAny}
fsGroup: {type: RunAsAny}
supplementalGroups: {type: RunAsAny}
seLinuxContext: {type: RunAsAny}
volumes: [configMap, secret, hostPath, projected, emptyDir]
{{- end }}
