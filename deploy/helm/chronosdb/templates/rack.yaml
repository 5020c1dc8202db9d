{{- /* Lets the init container of each node read the labels of its machine. */}}
{{- if .Values.rackLabel }}
{{- $name := include "chronosdb.name" . }}
{{- $role := printf "%s:%s" .Release.Namespace $name | quote -}}
apiVersion: v1
kind: ServiceAccount
{{ include "chronosdb.metadata" (list . $name) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
  labels:
    {{- include "chronosdb.labels" . | nindent 4 }}
rules:
  - { apiGroups: [""], resources: [nodes], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
  labels:
    {{- include "chronosdb.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }} }
{{- end }}
