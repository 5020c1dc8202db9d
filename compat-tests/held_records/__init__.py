"""Tests of held records, schedules and their headers."""
