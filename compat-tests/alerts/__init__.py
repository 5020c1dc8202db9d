"""Tests of deploy/alerts.yml with real nodes and a real Prometheus."""
