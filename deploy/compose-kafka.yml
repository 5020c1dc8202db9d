# ChronosDB beside an Apache Kafka, to try out: records of Kafka's topic orders.later appear in its topic orders when they are due.
#   docker load -i dist/chronosdb-*-image-*.tar && docker compose -f deploy/compose-kafka.yml up
#   echo later | kcat -P -b localhost:9093 -t orders.later -H chronos-deliver-after=5s
#   kcat -C -b localhost:9093 -t orders -X allow.auto.create.topics=true
# To use your own Kafka, set CHRONOS_PULL_BOOTSTRAP_SERVERS to its address and remove the service `kafka`. docs/using/beside-kafka.md has the rest.
name: chronosdb-beside-kafka
services:
  chronosdb:
    image: chronosdb:latest
    environment:
      CHRONOS_PULL_BOOTSTRAP_SERVERS: kafka:9092
      CHRONOS_PULL_INBOX: orders.later
      CHRONOS_PULL_TOPIC: orders
      CHRONOS_PULL_BACK: "true"
      CHRONOS_PULL_START: earliest
      CHRONOS_PULL_OVERDUE: deliver
      # Clients are not authenticated. The ports below can be reached only from this machine.
      CHRONOS_INSECURE_LISTEN_ANYWHERE: "true"
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9095:9095", "127.0.0.1:9644:9644"]
    volumes: ["data:/var/lib/chronosdb"]
    # A stop syncs all logs.
    stop_grace_period: 60s
    restart: on-failure
  kafka:
    image: apache/kafka:4.1.0
    ports: ["127.0.0.1:9093:9093"]
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9094
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: INSIDE://:9092,OUTSIDE://:9093,CONTROLLER://:9094
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka:9092,OUTSIDE://localhost:9093
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
      # Delays count from the append to the inbox.
      KAFKA_LOG_MESSAGE_TIMESTAMP_TYPE: LogAppendTime
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
volumes:
  data:
