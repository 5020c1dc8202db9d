"""Tests of TLS, logins and quotas with real clients."""
