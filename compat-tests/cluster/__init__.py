"""Tests of clusters: maintenance, faults, slow links and upgrades."""
