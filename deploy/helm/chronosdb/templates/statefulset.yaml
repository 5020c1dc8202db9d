{{- $name := include "chronosdb.name" . }}
{{- $domain := include "chronosdb.podDomain" . }}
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
            {{- range $key, $value := .Values.settings }}
            {{- /* Helm reads numbers as floats, and only toJson prints large ones without an exponent. */}}
            - {{ printf "--set=%s=%s" $key (ternary $value (toJson $value) (kindIs "string" $value)) | quote }}
            {{- end }}
          {{- end }}
          env:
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
            {{- toYaml . | nindent 12 }}
            {{- end }}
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
