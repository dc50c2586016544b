{{- include "tiercel.convertFalcoValues" . }}
{{- if .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
{{- $name := printf "%s-agent" (include "tiercel.name" .) }}
apiVersion: security.openshift.io/v1
kind: SecurityContextConstraints
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}
  labels: {{- include "tiercel.labels" (list "agent" .) | nindent 4 }}
users: ["system:serviceaccount:{{ .Release.Namespace }}:{{ $name }}"]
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
