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

{{/* Returns the addresses of the first three pods. Takes a list of the root context and a port. */}}
{{- define "chronosdb.seeds" -}}
{{- range $id := until 3 }}{{ if $id }},{{ end }}{{ include "chronosdb.name" (first $) }}-{{ $id }}.{{ include "chronosdb.podDomain" (first $) }}:{{ last $ }}{{ end -}}
{{- end -}}

{{/* Returns the metadata of an object. Takes a list of the root context and the name. */}}
{{- define "chronosdb.metadata" -}}
metadata:
  name: {{ last . }}
  namespace: {{ (first .).Release.Namespace | quote }}
  labels:
    {{- include "chronosdb.labels" (first .) | nindent 4 }}
{{- end -}}

{{/* Returns the fields that all pods have. */}}
{{- define "chronosdb.pod" -}}
# The variables of a service named chronos-… would look like settings.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $key }}
{{ dict $key . | toYaml }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Returns the fields that all containers have. */}}
{{- define "chronosdb.container" -}}
image: "{{ required "image.repository is missing; push the image of `make dist` to a registry, and set its name" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: { drop: [ALL] }
{{- end -}}

{{/* Returns the extra volumes that pods besides the nodes get. A claim may be attached to another machine, and has no settings. */}}
{{- define "chronosdb.sharedVolumes" -}}
{{- range .Values.extraVolumes }}{{ if not .persistentVolumeClaim }}
- {{ toJson . }}
{{- end }}{{ end }}
{{- end -}}

{{/* Returns the mounts of those volumes. */}}
{{- define "chronosdb.sharedMounts" -}}
{{- range $mount := .Values.extraVolumeMounts }}{{ range $.Values.extraVolumes }}{{ if and (eq .name $mount.name) (not .persistentVolumeClaim) }}
- {{ toJson $mount }}
{{- end }}{{ end }}{{ end }}
{{- end -}}
