apiVersion: v2
name: chronosdb
description: A cluster of ChronosDB, a Kafka-compatible broker that can deliver records later
version: 0.5.0
appVersion: "0.5.0"
# The node id comes from the label apps.kubernetes.io/pod-index, which pods have from this release on.
kubeVersion: ">=1.28.0-0"
