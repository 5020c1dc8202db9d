"""Tests of `--for-tests`, the pytest plugin and the examples of docs/using/testing.md."""
