"""Tests with Kafka Streams."""
