# docs/operating/kubernetes.md says how to install, scale and upgrade a cluster.

image:
  # Required. Push the image of `make dist` to a registry of yours.
  repository: ""
  # The default is the appVersion of the chart.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The number of nodes. Before you lower it, move the replicas away with `chronosctl cluster remove`.
replicas: 3

# The protocol of the Kafka, gRPC and HTTP ports. Choose it at the installation.
#   SASL_SSL        TLS, logins and ACLs
#   SASL_PLAINTEXT  logins and ACLs; records and the passwords of gRPC and HTTP are not encrypted
#   PLAINTEXT       no logins: every pod that reaches the cluster may do everything
protocol: SASL_SSL

# Names of existing Secrets. For each empty name, the chart generates a Secret once.
existingSecrets:
  # Keys: `secret`, and during a rotation `accepted-secret`.
  cluster: ""
  # The first user. Keys: `username`, `password`, and `client.properties` for chronosctl in the pods.
  admin: ""
  # Keys: `tls.key`, `tls.crt` and `ca.crt`.
  tls: ""
  # The certificate for `*.DOMAIN` of `external.domain`. Keys: `tls.key` and `tls.crt`.
  external: ""
  # The login for the bucket of the setting `backup.url`; never generated. Keys: `access-key` and `secret-key`.
  backup: ""

# A listener with SASL_SSL for Kafka clients outside of Kubernetes, and a service for each pod.
external:
  # Turns the listener on. Each node advertises POD_NAME.DOMAIN.
  domain: ""
  # With 0, the services are load balancers with port 9094. With a multiple of 10, such as 30090, node N has that node port plus N.
  firstNodePort: 0
  # Annotations of the services. $(POD_NAME) is replaced.
  annotations: {}
  # The networks that the load balancers accept. The default is all.
  sourceRanges: []

# Settings of the nodes, for example `num.partitions: 6`. They win over those of the chart. $(POD_NAME) and $(CHRONOS_NODE_ID) are replaced.
# For a pull job: {pull.bootstrap.servers: "kafka:9092", pull.inbox: orders.later, pull.topic: orders, pull.back: true}
# With logins, forward and pull jobs log in as the user admin. For another login, mount a file with it, and name the file in forward.worker.config.
settings: {}

# The volume of each node. Kubernetes does not let an upgrade change these values.
storage:
  size: 50Gi
  # The default is the default class of the Kubernetes cluster.
  className: ""

resources:
  requests:
    cpu: "1"
    memory: 2Gi

# `required` gives each node a machine of its own. With `preferred`, nodes can share a machine, and are lost together.
antiAffinity: required
# The label of a machine that becomes `broker.rack`, such as topology.kubernetes.io/zone.
# The pods then have a service account with the name of the StatefulSet, and do not read /etc/chronos/chronos.toml.
rackLabel: ""
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""

# With `RollingUpdate`, the updater replaces one pod at a time, when `chronosctl cluster can-stop` agrees.
# With `OnDelete`, there is no updater, and a pod changes only when you delete it.
updateStrategy: RollingUpdate
# New pods run no node, so that you can run `chronosdb restore` or `recover` on their volumes.
maintenance: false
# Before an upgrade, a pod with the new image checks the new settings.
checkSettings: true

podAnnotations: {}
# Use these for secret settings and for files, such as the login of a forward job. The updater and that check get them too, except for claims.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# Both objects need the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}
  # Required with logins: a Secret with `username` and `password` of a user that may describe the cluster.
  userSecret: ""
prometheusRule:
  enabled: false
  labels: {}

clusterDomain: cluster.local
