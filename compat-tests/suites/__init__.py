"""The scenarios that each client runs."""
