{{- include "tiercel.values" . }}
{{- if .Values.aggregator.replicas }}
{{- $name := include "tiercel.name" . }}
# `helm test` passes once all members are reachable and caught up, and at least one node's agent is connected.
apiVersion: v1
kind: Pod
{{ include "tiercel.metadata" (list (printf "%s-test" $name) "test" .) }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  {{- include "tiercel.unprivilegedPod" . | nindent 2 }}
  {{- include "tiercel.placement" (list "aggregator" .) | nindent 2 }}
  containers:
    - name: test
      {{- include "tiercel.image" (list "aggregator" .) | nindent 6 }}
      command:
        - sh
        - -ec
        - |
          tiercelctl cluster wait --timeout 2m
          for attempt in $(seq 60); do
            tiercelctl agents list | grep -vw {{ $name }}-audit | grep -w connected && exit
            sleep 2
          done
          echo "no agents are connected; check the {{ $name }}-agent DaemonSet logs"
          exit 1
      env:
        - {name: TIERCEL_SERVER, value: "https://{{ $name }}.{{ include "tiercel.namespace" . }}.svc:2802"}
        - {name: TIERCEL_CA, value: /etc/tiercel/certs/ca.crt}
        - {name: TIERCEL_CERT, value: /etc/tiercel/certs/client.crt}
        - {name: TIERCEL_KEY, value: /etc/tiercel/certs/client.key}
      {{- include "tiercel.unprivileged" . | nindent 6 }}
      volumeMounts: [{name: certs, mountPath: /etc/tiercel/certs, readOnly: true}]
  volumes:
    - name: certs
      secret:
        secretName: {{ $name }}-aggregator
        defaultMode: 0440
        items: [{key: ca.crt, path: ca.crt}, {key: client.crt, path: client.crt}, {key: client.key, path: client.key}]
{{- end }}
