{{- /* The updater replaces outdated pods of the StatefulSet (ADR 34). */}}
{{- if and (eq .Values.updateStrategy "RollingUpdate") (not .Values.maintenance) }}
{{- $set := include "chronosdb.name" . }}
{{- $name := printf "%s-updater" $set }}
{{- $hasLogins := ne .Values.protocol "PLAINTEXT" }}
{{- /* The services, the disruption budget and the anti-affinity of the nodes must not match these labels. */}}
{{- $labels := dict "app.kubernetes.io/name" "chronosdb-updater" "app.kubernetes.io/instance" .Release.Name }}
{{- $pods := list }}
{{- range until (int .Values.replicas) }}{{ $pods = append $pods (printf "%s-%d" $set .) }}{{ end -}}
apiVersion: v1
kind: ServiceAccount
{{ include "chronosdb.metadata" (list . $name) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "chronosdb.metadata" (list . $name) }}
rules:
  - { apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ $set }}] }
  - { apiGroups: [""], resources: [pods], verbs: [list] }
  - { apiGroups: [""], resources: [pods], verbs: [delete], resourceNames: {{ toJson $pods }} }
  - { apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson $pods }} }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "chronosdb.metadata" (list . $name) }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }} }
---
apiVersion: apps/v1
kind: Deployment
{{ include "chronosdb.metadata" (list . $name) }}
spec:
  replicas: 1
  # With Recreate, a pod on a dead machine would keep the next one from starting. The disruption budget lets two updaters stop only one node.
  # Helm 3 waits only for the pods that may not be unavailable.
  strategy: { type: RollingUpdate, rollingUpdate: { maxSurge: 1, maxUnavailable: 0 } }
  # This value means no deadline. A node can need hours to get in sync.
  progressDeadlineSeconds: 2147483647
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ toJson $labels }}
      annotations:
        # Each change of the nodes starts a new updater, which is ready when the change is complete. `helm --wait` waits for that.
        checksum/nodes: {{ include (print .Template.BasePath "/statefulset.yaml") . | sha256sum | quote }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "chronosdb.pod" . | nindent 6 }}
      containers:
        - name: updater
          {{- include "chronosdb.container" . | nindent 10 }}
          command: [chronosctl, kubernetes, update, {{ $set }}]
          env:
            - name: CHRONOS_ADMIN
              value: {{ include "chronosdb.seeds" (list . 9095) }}
            {{- if $hasLogins }}
            - name: CHRONOS_COMMAND_CONFIG
              value: /etc/chronos/secrets/client.properties
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          readinessProbe:
            exec:
              command: [chronosctl, kubernetes, check, {{ $set }}]
            # Helm changes the StatefulSet after this Deployment.
            initialDelaySeconds: 5
            periodSeconds: 5
            timeoutSeconds: 20
            failureThreshold: 1
          resources:
            requests: { cpu: 10m, memory: 64Mi }
            limits: { cpu: 500m, memory: 256Mi }
          volumeMounts:
            {{- include "chronosdb.sharedMounts" . | nindent 12 }}
            {{- if $hasLogins }}
            - { name: secrets, mountPath: /etc/chronos/secrets, readOnly: true }
            {{- end }}
      volumes:
        {{- include "chronosdb.sharedVolumes" . | nindent 8 }}
        {{- if $hasLogins }}
        - name: secrets
          projected:
            defaultMode: 288
            sources:
              - secret: { name: {{ include "chronosdb.secret" (list . "admin") | quote }} }
              {{- if eq .Values.protocol "SASL_SSL" }}
              - secret: { name: {{ include "chronosdb.secret" (list . "tls") | quote }}, items: [{ key: ca.crt, path: ca.crt }], optional: true }
              {{- end }}
        {{- end }}
{{- end }}
