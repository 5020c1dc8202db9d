{{- $name := include "chronosdb.name" . }}
{{- $domain := include "chronosdb.podDomain" . }}
{{- $hasLogins := ne .Values.protocol "PLAINTEXT" }}
{{- $hasTls := eq .Values.protocol "SASL_SSL" }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if not (contains (printf "\"%s://0.0.0.0:9092\"" $.Values.protocol) (toJson .spec.template)) }}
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
  updateStrategy:
    type: {{ .Values.updateStrategy }}
  minReadySeconds: {{ .Values.minReadySeconds }}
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
      # The variables of a service named chronos-… would look like settings.
      enableServiceLinks: false
      # A stop hands the partitions over and syncs all logs.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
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
      {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName" }}
      {{- with get $.Values $key }}
      {{- dict $key . | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      containers:
        - name: chronosdb
          image: "{{ required "image.repository is missing; push the image of `make dist` to a registry, and set its name" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- with .Values.settings }}
          # An unknown setting stops the start here. In the environment, it would be ignored.
          args:
            {{- range $key, $value := . }}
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
              value: {{ .Values.protocol }}://0.0.0.0:9092
            - name: CHRONOS_ADVERTISED_LISTENERS
              value: {{ .Values.protocol }}://$(POD_NAME).{{ $domain }}:9092
            # The seeds do not depend on the number of nodes, so scaling restarts no pod.
            - name: CHRONOS_CLUSTER_SEEDS
              value: {{ $name }}-0.{{ $domain }}:9093,{{ $name }}-1.{{ $domain }}:9093,{{ $name }}-2.{{ $domain }}:9093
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
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: {{ $scheme }} }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/chronosdb }
            {{- if $hasLogins }}
            - { name: secrets, mountPath: /etc/chronos/secrets, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- if or $hasLogins .Values.extraVolumes }}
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
