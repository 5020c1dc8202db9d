{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "chronosdb.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- merge (include "chronosdb.labels" . | fromYaml) .Values.serviceMonitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "chronosdb.selector" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: metrics
      {{- if eq .Values.protocol "SASL_SSL" }}
      scheme: https
      tlsConfig:
        serverName: {{ include "chronosdb.host" . }}
        ca:
          secret: { name: {{ include "chronosdb.secret" (list . "tls") | quote }}, key: ca.crt }
      {{- end }}
      {{- if ne .Values.protocol "PLAINTEXT" }}
      {{- $user := required "serviceMonitor.userSecret is missing; set it to a Secret with the username and password of a user that may describe the cluster" .Values.serviceMonitor.userSecret }}
      basicAuth:
        username: { name: {{ quote $user }}, key: username }
        password: { name: {{ quote $user }}, key: password }
      {{- end }}
      # The alerts need this job name, and `instance` as the only label that differs between nodes.
      relabelings:
        - { action: replace, targetLabel: job, replacement: chronosdb }
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
        - { action: labeldrop, regex: pod }
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "chronosdb.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- merge (include "chronosdb.labels" . | fromYaml) .Values.prometheusRule.labels | toYaml | nindent 4 }}
spec:
  {{- /* The file is a copy of deploy/alerts.yml: Flux drops links. */}}
  groups:
    {{- (.Files.Get "alerts.yml" | fromYaml).groups | required "alerts.yml of the chart has no rules; copy deploy/alerts.yml there" | toYaml | nindent 4 }}
{{- end }}
