"""Tests with clients that exceed limits or send malformed requests."""
