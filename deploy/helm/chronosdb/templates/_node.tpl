{{/* The configuration of a node, which the check before an upgrade has, too. */}}

{{/* Returns the arguments for the values in `settings`. */}}
{{- define "chronosdb.settings" -}}
{{- range $key, $value := .Values.settings }}
{{- /* Helm reads numbers as floats, and only toJson prints large ones without an exponent. */}}
- {{ printf "--set=%s=%s" $key (ternary $value (toJson $value) (kindIs "string" $value)) | quote }}
{{- end }}
{{- end -}}

{{/* Returns the environment variables. */}}
{{- define "chronosdb.env" -}}
{{- $domain := include "chronosdb.podDomain" . }}
{{- $hasLogins := ne .Values.protocol "PLAINTEXT" }}
{{- $hasTls := eq .Values.protocol "SASL_SSL" }}
{{- $external := .Values.external | default dict }}
- name: POD_NAME
  valueFrom:
    fieldRef: { fieldPath: metadata.name }
- name: CHRONOS_NODE_ID
  valueFrom:
    fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
- name: CHRONOS_LISTENERS
  value: {{ .Values.protocol }}://0.0.0.0:9092{{ if $external.domain }},EXTERNAL://0.0.0.0:9094{{ end }}
- name: CHRONOS_ADVERTISED_LISTENERS
  value: {{ .Values.protocol }}://$(POD_NAME).{{ $domain }}:9092
{{- if $external.domain }}
  {{- /* Kubernetes cannot add numbers, so the node id is the last digit of a node port. */ -}}
  ,EXTERNAL://$(POD_NAME).{{ $external.domain }}:{{ with $external.firstNodePort }}{{ div . 10 }}$(CHRONOS_NODE_ID){{ else }}9094{{ end }}
- name: CHRONOS_LISTENER_SECURITY_PROTOCOL_MAP
  value: EXTERNAL:SASL_SSL
- name: CHRONOS_LISTENER_NAME_EXTERNAL_SSL_KEYSTORE_KEY
  value: /etc/chronos/secrets/external.key
- name: CHRONOS_LISTENER_NAME_EXTERNAL_SSL_KEYSTORE_CERTIFICATE_CHAIN
  value: /etc/chronos/secrets/external.crt
{{- end }}
# The seeds do not depend on the number of nodes, so scaling restarts no pod.
- name: CHRONOS_CLUSTER_SEEDS
  value: {{ include "chronosdb.seeds" (list . 9093) }}
- name: CHRONOS_CLUSTER_LISTEN
  value: 0.0.0.0:9093
- name: CHRONOS_CLUSTER_ADVERTISED
  value: $(POD_NAME).{{ $domain }}:9093
- name: CHRONOS_CLUSTER_SECRET
  valueFrom:
    secretKeyRef: { name: {{ include "chronosdb.secret" (list . "cluster") | quote }}, key: secret }
- name: CHRONOS_CLUSTER_ACCEPTED_SECRET
  valueFrom:
    secretKeyRef: { name: {{ include "chronosdb.secret" (list . "cluster") | quote }}, key: accepted-secret, optional: true }
# chronosctl in the pod connects to this name, which the certificate has.
- name: CHRONOS_BOOTSTRAP
  value: $(POD_NAME).{{ $domain }}:9092
{{- if $hasLogins }}
- name: CHRONOS_COMMAND_CONFIG
  value: /etc/chronos/secrets/client.properties
- name: CHRONOS_AUTHORIZER_CLASS_NAME
  value: StandardAuthorizer
- name: CHRONOS_BOOTSTRAP_USER
  valueFrom:
    secretKeyRef: { name: {{ include "chronosdb.secret" (list . "admin") | quote }}, key: username }
- name: CHRONOS_BOOTSTRAP_PASSWORD_FILE
  value: /etc/chronos/secrets/password
{{- end }}
{{- if $hasTls }}
- name: CHRONOS_SSL_KEYSTORE_KEY
  value: /etc/chronos/secrets/tls.key
- name: CHRONOS_SSL_KEYSTORE_CERTIFICATE_CHAIN
  value: /etc/chronos/secrets/tls.crt
- name: CHRONOS_CLUSTER_TLS
  value: required
{{- else }}
- name: CHRONOS_INSECURE_LISTEN_ANYWHERE
  value: "true"
{{- end }}
{{- with .Values.existingSecrets.backup }}
- name: CHRONOS_BACKUP_S3_ACCESS_KEY
  valueFrom: { secretKeyRef: { name: {{ quote . }}, key: access-key } }
- name: CHRONOS_BACKUP_S3_SECRET_KEY
  valueFrom: { secretKeyRef: { name: {{ quote . }}, key: secret-key } }
{{- end }}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Returns the volume with the password and the certificates. */}}
{{- define "chronosdb.secretsVolume" -}}
{{- $hasTls := eq .Values.protocol "SASL_SSL" }}
{{- $external := .Values.external | default dict }}
- name: secrets
  projected:
    # 0440: the group of the node may read the files.
    defaultMode: 288
    sources:
      - secret: { name: {{ include "chronosdb.secret" (list . "admin") | quote }} }
      {{- if $hasTls }}
      - secret: { name: {{ include "chronosdb.secret" (list . "tls") | quote }} }
      {{- end }}
      {{- if $external.domain }}
      - secret:
          name: {{ include "chronosdb.secret" (list . "external") | quote }}
          items: [{ key: tls.key, path: external.key }, { key: tls.crt, path: external.crt }]
      {{- end }}
{{- end -}}
