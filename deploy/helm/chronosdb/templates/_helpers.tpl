{{/* Returns the name of the StatefulSet. Kubernetes adds 11 characters to it in a label, which can have 63. */}}
{{- define "chronosdb.name" -}}
{{- ternary .Release.Name (printf "%s-chronosdb" .Release.Name) (contains "chronosdb" .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{/* Returns the DNS name of the client service. */}}
{{- define "chronosdb.host" -}}
{{ include "chronosdb.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* Returns the DNS name of the headless service. Each pod has a name below it. */}}
{{- define "chronosdb.podDomain" -}}
{{ include "chronosdb.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "chronosdb.selector" -}}
app.kubernetes.io/name: chronosdb
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "chronosdb.labels" -}}
{{ include "chronosdb.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* Returns the name of a Secret. Takes a list of the root context and a key of existingSecrets. */}}
{{- define "chronosdb.secret" -}}
{{- $root := first . -}}
{{- get $root.Values.existingSecrets (last .) | default (printf "%s-%s" (include "chronosdb.name" $root) (last .)) -}}
{{- end -}}
