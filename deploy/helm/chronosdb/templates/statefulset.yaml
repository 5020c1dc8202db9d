{{- $name := include "chronosdb.name" . }}
{{- $hasLogins := ne .Values.protocol "PLAINTEXT" }}
{{- $hasTls := eq .Values.protocol "SASL_SSL" }}
{{- /* With --reuse-values, the values that an earlier chart did not have are absent. */}}
{{- $external := .Values.external | default dict }}
{{- $hasGeneratedFiles := or .Values.rackLabel .Values.maintenance }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if not (contains (printf "\"%s://0.0.0.0:9092" $.Values.protocol) (toJson .spec.template)) }}
{{- fail (printf "the running nodes do not use the protocol %s, and an upgrade cannot change it; set protocol to its earlier value" $.Values.protocol) }}
{{- end }}
{{- end }}
{{- $scheme := ternary "HTTPS" "HTTP" $hasTls -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "chronosdb.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # No node becomes ready alone, so the pods must start together.
  podManagementPolicy: Parallel
  # A rolling update of Kubernetes would stop a pod while another one is down. The updater replaces the pods instead.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      {{- include "chronosdb.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "chronosdb.selector" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      # A stop hands the partitions over and syncs all logs.
      terminationGracePeriodSeconds: 60
      {{- include "chronosdb.pod" . | nindent 6 }}
      affinity:
        podAntiAffinity:
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "chronosdb.selector" . | fromYaml)) }}
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            {{- list $term | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- list (dict "weight" 100 "podAffinityTerm" $term) | toYaml | nindent 12 }}
          {{- end }}
      {{- if .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{ toJson .Values.topologySpreadConstraints }}
      {{- else if .Values.rackLabel }}
      topologySpreadConstraints:
        # A strict rule could keep a pod away from the zone of its existing volume.
        - { maxSkew: 1, topologyKey: {{ quote .Values.rackLabel }}, whenUnsatisfiable: ScheduleAnyway, labelSelector: {{ toJson $term.labelSelector }} }
      {{- end }}
      {{- if .Values.rackLabel }}
      serviceAccountName: {{ $name }}
      initContainers:
        - name: rack
          {{- include "chronosdb.container" . | nindent 10 }}
          command: [bash, -c, '{ printf broker.rack=; chronosctl kubernetes label "$@"; } > /run/chronos/rack.properties', rack]
          args: [$(NODE_NAME), {{ quote .Values.rackLabel }}]
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef: { fieldPath: spec.nodeName }
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: generated, mountPath: /run/chronos }
            - { name: rack-token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true }
      {{- end }}
      containers:
        {{- if .Values.maintenance }}
        # After the maintenance, the updater replaces this pod at once, because it has no container named chronosdb.
        - name: maintenance
          # Writes a script that runs chronosdb with the arguments of the node, and waits.
          command:
            - bash
            - -c
            - |
              trap 'exit 0' TERM
              echo 'exec chronosdb "$@"' "${@@Q}" > /run/chronos/chronosdb
              sleep infinity & wait
            - maintenance
        {{- else }}
        - name: chronosdb
        {{- end }}
          {{- include "chronosdb.container" . | nindent 10 }}
          {{- if or .Values.settings .Values.rackLabel }}
          # An unknown setting stops the start here. In the environment, it would be ignored.
          args:
            {{- if .Values.rackLabel }}
            - --config=/run/chronos/rack.properties
            {{- end }}
            {{- include "chronosdb.settings" . | trim | nindent 12 }}
          {{- end }}
          env:
            {{- include "chronosdb.env" . | trim | nindent 12 }}
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: cluster, containerPort: 9093 }
            - { name: grpc, containerPort: 9095 }
            - { name: http, containerPort: 9644 }
            {{- if $external.domain }}
            - { name: external, containerPort: 9094 }
            {{- end }}
          {{- if not .Values.maintenance }}
          # After a crash, a start can have much to recover.
          startupProbe:
            httpGet: { path: /healthz, port: http, scheme: {{ $scheme }} }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: { path: /healthz, port: http, scheme: {{ $scheme }} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          {{- end }}
          # The disruption budget sees only readiness, so a pod is not ready until its node has been in sync.
          readinessProbe:
            httpGet: { path: "/readyz?synced", port: http, scheme: {{ $scheme }} }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/chronosdb }
            {{- if $hasLogins }}
            - { name: secrets, mountPath: /etc/chronos/secrets, readOnly: true }
            {{- end }}
            {{- if $hasGeneratedFiles }}
            - { name: generated, mountPath: /run/chronos }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- if or $hasLogins $hasGeneratedFiles .Values.extraVolumes }}
      volumes:
        {{- if $hasLogins }}
        {{- include "chronosdb.secretsVolume" . | trim | nindent 8 }}
        {{- end }}
        {{- if $hasGeneratedFiles }}
        - { name: generated, emptyDir: {} }
        {{- end }}
        {{- if .Values.rackLabel }}
        - name: rack-token
          projected:
            sources:
              - serviceAccountToken: { path: token }
              - configMap: { name: kube-root-ca.crt }
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
