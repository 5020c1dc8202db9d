"""Skips a test if the machine lacks something. With `CI` set, conftest.py turns each skip into a failure."""

import shutil

import pytest

from harness.disks import Volume
from harness.environment import INSTALLED, KAFKA_LIBS


def need_programs(*programs: str) -> None:
    """Skips the test unless these programs are on the PATH."""
    if missing := [program for program in programs if not shutil.which(program)]:
        pytest.skip(f"{', '.join(missing)} missing: run scripts/packages.sh tests")


def need_clients(*names: str) -> None:
    """Skips the test unless scripts/clients.sh has prepared these clients."""
    if missing := [name for name in names if not (INSTALLED / name / ".done").exists()]:
        pytest.skip(f"the clients for {', '.join(missing)} are missing: run scripts/clients.sh")


def need_kafka() -> None:
    """Skips the test unless Apache Kafka and its tools can run."""
    need_programs("java")
    if not list(KAFKA_LIBS.glob("kafka-tools-*.jar")):
        pytest.skip("Kafka's jars are missing: run scripts/clients.sh")


def need_volumes() -> None:
    """Skips the test unless it can mount file systems on loop devices."""
    if lacks := Volume.missing():
        pytest.skip(f"this machine lacks {lacks}")
