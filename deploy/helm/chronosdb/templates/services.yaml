# Gives each pod its DNS name, which the other nodes and the clients connect to.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "chronosdb.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "chronosdb.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  # A node becomes ready only after it has reached the others.
  publishNotReadyAddresses: true
  selector:
    {{- include "chronosdb.selector" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: cluster, port: 9093 }
    - { name: grpc, port: 9095 }
    - { name: metrics, port: 9644 }
---
# Leads the first connection of a client to a node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "chronosdb.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "chronosdb.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "chronosdb.selector" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: grpc, port: 9095 }
    - { name: console, port: 9644 }
