"""The comparison with Apache Kafka."""
