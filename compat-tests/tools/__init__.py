"""Tests with Kafka's command-line tools."""
