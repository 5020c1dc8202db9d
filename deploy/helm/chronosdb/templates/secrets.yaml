{{- /*
Generates the Secrets that do not exist yet. They are hooks and so no part of the release: an upgrade, a rollback and an uninstall leave them alone.
They must last as long as the volumes, which have the password of the first user.
*/}}
{{- $kinds := list "cluster" }}
{{- if ne .Values.protocol "PLAINTEXT" }}{{ $kinds = append $kinds "admin" }}{{ end }}
{{- if eq .Values.protocol "SASL_SSL" }}{{ $kinds = append $kinds "tls" }}{{ end }}
{{- $externalDomain := (.Values.external | default dict).domain }}
{{- if $externalDomain }}
{{- $kinds = append $kinds "external" }}
{{- $name := include "chronosdb.secret" (list . "external") }}
{{- $certified := lookup "v1" "Secret" .Release.Namespace $name | dig "metadata" "annotations" "chronosdb/domain" $externalDomain }}
{{- if ne $certified $externalDomain }}
{{- fail (printf "the certificate in the Secret %s is for the domain %s; delete the Secret to get a new certificate and authority, or set existingSecrets.external" $name $certified) }}
{{- end }}
{{- end }}
{{- $isInstalled := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "chronosdb.name" .) }}
{{- range $kind := $kinds }}
{{- $name := include "chronosdb.secret" (list $ $kind) }}
{{- if not (or (get $.Values.existingSecrets $kind) (lookup "v1" "Secret" $.Release.Namespace $name)) }}
{{- if and $isInstalled (has $kind (list "cluster" "admin")) }}
{{- fail (printf "the Secret %s is missing, and a new one would not match the running nodes; restore it, or set existingSecrets.%s" $name $kind) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "chronosdb.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    {{- if eq $kind "external" }}
    chronosdb/domain: {{ quote $externalDomain }}
    {{- end }}
{{- if eq $kind "cluster" }}
stringData:
  secret: {{ randAlphaNum 48 | quote }}
{{- else if eq $kind "admin" }}
{{- $password := randAlphaNum 32 }}
stringData:
  username: admin
  password: {{ $password | quote }}
  client.properties: |
    security.protocol={{ $.Values.protocol }}
    sasl.mechanism=SCRAM-SHA-512
    sasl.username=admin
    sasl.password={{ $password }}
    {{- if eq $.Values.protocol "SASL_SSL" }}
    ssl.ca.location=ca.crt
    {{- end }}
{{- else }}
{{- $service := include "chronosdb.name" $ }}
{{- $inNamespace := printf "%s.%s" $service $.Release.Namespace }}
{{- $hosts := list (printf "*.%s" (include "chronosdb.podDomain" $)) (include "chronosdb.host" $) (printf "%s.svc" $inNamespace) $inNamespace $service "localhost" }}
{{- if eq $kind "external" }}{{ $service = $name }}{{ $hosts = list (printf "*.%s" $externalDomain) }}{{ end }}
{{- $authority := genCA (printf "%s CA" $service) 3650 }}
{{- $certificate := genSignedCert $service (list "127.0.0.1") $hosts 3650 $authority }}
type: kubernetes.io/tls
data:
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
{{- end }}
{{- end }}
{{- end }}
