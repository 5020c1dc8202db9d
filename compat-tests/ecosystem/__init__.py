"""Tests of the guides for frameworks."""
