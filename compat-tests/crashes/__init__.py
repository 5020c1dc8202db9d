"""Tests of one node under kills, failing disks and power losses."""
