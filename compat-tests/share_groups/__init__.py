"""Tests of share groups, retries and dead letters."""
