"""Tests of forward jobs."""
