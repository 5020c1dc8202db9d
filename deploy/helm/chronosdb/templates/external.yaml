{{- /* Gives each pod a service for clients outside of Kubernetes. */}}
{{- $external := .Values.external | default dict }}
{{- if and $external.firstNodePort (not $external.domain) }}
{{- fail "external.firstNodePort needs external.domain, which turns the listener on" }}
{{- end }}
{{- if $external.domain }}
{{- if eq .Values.protocol "PLAINTEXT" }}
{{- fail "external.domain needs logins, and the protocol PLAINTEXT has none; install the chart with another protocol" }}
{{- end }}
{{- if and $external.firstNodePort (gt (int .Values.replicas) 10) }}
{{- fail "external.firstNodePort works for up to 10 nodes; remove it to use load balancers" }}
{{- end }}
{{- if and $external.firstNodePort $external.sourceRanges }}
{{- fail "external.sourceRanges has no effect on node ports; remove it or external.firstNodePort" }}
{{- end }}
{{- range $id := until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" (include "chronosdb.name" $) $id }}
---
apiVersion: v1
kind: Service
{{ include "chronosdb.metadata" (list $ $pod) }}
  {{- with $external.annotations }}
  annotations: {{ toJson . | replace "$(POD_NAME)" $pod }}
  {{- end }}
spec:
  type: {{ if $external.firstNodePort }}NodePort{{ else }}LoadBalancer{{ end }}
  {{- with $external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  # A node can lead some partitions while it still copies others.
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: kafka
      port: 9094
      {{- with $external.firstNodePort }}
      nodePort: {{ add . $id }}
      {{- end }}
{{- end }}
{{- end }}
