"""The cases of run.py. Each module runs one guide."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from ecosystem.trial import Trial

from . import flink, migration, mirror_maker, outbox, scaling, schema_registry, spark, spring, streams


@dataclass(frozen=True)
class Case:
    """`run` checks a program's output and returns it, for the comparison with Kafka. `shows` says what it has checked."""

    program: str
    version: Callable[[], str]
    run: Callable[[Trial], object]
    shows: str
    runs_with_kafka: bool = True


CASES = {
    "streams": Case("Kafka Streams", streams.version, streams.run, streams.SHOWS),
    "spring": Case("Spring for Apache Kafka", spring.version, spring.run, spring.SHOWS),
    "outbox": Case("Kafka Connect with Debezium", outbox.version, outbox.run, outbox.SHOWS),
    "migration": Case("Redis, Quartz and a table", migration.version, migration.run, migration.SHOWS, runs_with_kafka=False),
    "mirror-in": Case("MirrorMaker 2, from Kafka", mirror_maker.version, mirror_maker.run_in, mirror_maker.SHOWS_IN),
    "mirror-out": Case("MirrorMaker 2, to Kafka", mirror_maker.version, mirror_maker.run_out, mirror_maker.SHOWS_OUT),
    "scaling": Case("Prometheus, with the query for KEDA", scaling.version, scaling.run, scaling.SHOWS, runs_with_kafka=False),
    "schema-registry": Case("Confluent's Avro serializers for Python", schema_registry.version, schema_registry.run, schema_registry.SHOWS),
    "flink": Case("Flink", flink.version, flink.run, flink.SHOWS),
    "spark": Case("Spark", spark.version, spark.run, spark.SHOWS),
}
