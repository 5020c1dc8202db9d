# A cluster of three nodes, to try out:
#   docker load -i dist/chronosdb-*-image-*.tar && docker compose -f deploy/compose-cluster.yml up
# Kafka clients on this machine connect to localhost:9092,localhost:9192,localhost:9292, and chronosctl works without options.
# Clients in other containers connect to node-1:9094,node-2:9094,node-3:9094.
name: chronosdb-cluster

x-node: &node
  image: chronosdb:latest
  # A stop syncs all logs.
  stop_grace_period: 60s
  restart: on-failure

x-settings: &settings
  CHRONOS_CLUSTER_SEEDS: node-1:9093,node-2:9093,node-3:9093
  CHRONOS_CLUSTER_SECRET: ${CHRONOS_CLUSTER_SECRET:-only-for-trying-out}
  CHRONOS_LISTENERS: INSIDE://0.0.0.0:9094,OUTSIDE://0.0.0.0:9092
  CHRONOS_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT
  # chronosctl in a container uses this listener.
  CHRONOS_BOOTSTRAP: localhost:9094
  # Clients are not authenticated. The ports below can be reached only from this machine.
  CHRONOS_INSECURE_LISTEN_ANYWHERE: "true"

services:
  node-1:
    <<: *node
    environment:
      <<: *settings
      CHRONOS_NODE_ID: 1
      CHRONOS_ADVERTISED_LISTENERS: INSIDE://node-1:9094,OUTSIDE://localhost:9092
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9095:9095", "127.0.0.1:9644:9644"]
    volumes: ["data-1:/var/lib/chronosdb"]
  node-2:
    <<: *node
    environment:
      <<: *settings
      CHRONOS_NODE_ID: 2
      CHRONOS_ADVERTISED_LISTENERS: INSIDE://node-2:9094,OUTSIDE://localhost:9192
    ports: ["127.0.0.1:9192:9092", "127.0.0.1:9195:9095", "127.0.0.1:9744:9644"]
    volumes: ["data-2:/var/lib/chronosdb"]
  node-3:
    <<: *node
    environment:
      <<: *settings
      CHRONOS_NODE_ID: 3
      CHRONOS_ADVERTISED_LISTENERS: INSIDE://node-3:9094,OUTSIDE://localhost:9292
    ports: ["127.0.0.1:9292:9092", "127.0.0.1:9295:9095", "127.0.0.1:9844:9644"]
    volumes: ["data-3:/var/lib/chronosdb"]
volumes:
  data-1:
  data-2:
  data-3:
