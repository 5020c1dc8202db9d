"""Kafka's wire protocol, for requests that no client library would send."""
