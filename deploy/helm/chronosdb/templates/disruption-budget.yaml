apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "chronosdb.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "chronosdb.labels" . | nindent 4 }}
spec:
  # A partition needs two of its three replicas, however many nodes there are.
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "chronosdb.selector" . | nindent 6 }}
