{{- /*
Lets the new image check the new settings before an upgrade. Once the StatefulSet has changed, each pod that is lost returns with them.
With --reuse-values, the value checkSettings can be absent.
*/}}
{{- if and (ne (toString .Values.checkSettings) "false") (not .Values.maintenance) }}
{{- $hasLogins := ne .Values.protocol "PLAINTEXT" }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "chronosdb.name" . }}-check
  namespace: {{ .Release.Namespace | quote }}
  labels:
    # The services and the disruption budget of the nodes must not match these labels.
    app.kubernetes.io/name: chronosdb-check
    app.kubernetes.io/instance: {{ .Release.Name | quote }}
    apps.kubernetes.io/pod-index: "0"
  annotations:
    helm.sh/hook: pre-upgrade
    # The generated Secrets come first.
    helm.sh/hook-weight: "1"
    # A pod that has failed stays for its log.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  {{- include "chronosdb.pod" . | nindent 2 }}
  containers:
    - name: check
      {{- include "chronosdb.container" . | nindent 6 }}
      command: [chronosdb, config, validate]
      args:
        {{- include "chronosdb.settings" . | trim | default "[]" | nindent 8 }}
      env:
        {{- include "chronosdb.env" . | trim | nindent 8 }}
      resources:
        requests: { cpu: 10m, memory: 64Mi }
        limits: { cpu: 500m, memory: 256Mi }
      volumeMounts:
        {{- if $hasLogins }}
        - { name: secrets, mountPath: /etc/chronos/secrets, readOnly: true }
        {{- end }}
        {{- include "chronosdb.sharedMounts" . | nindent 8 }}
  volumes:
    {{- if $hasLogins }}
    {{- include "chronosdb.secretsVolume" . | trim | nindent 4 }}
    {{- end }}
    {{- include "chronosdb.sharedVolumes" . | nindent 4 }}
{{- end }}
