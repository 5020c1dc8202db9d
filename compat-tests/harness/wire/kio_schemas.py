"""The schemas of Kafka's messages, made from the package kio, which has a class for each version of each message.

Kafka's own schemas come only in a jar, and `make test` runs without Maven. oracle/test_beside_kafka.py checks that both agree on each supported API.
"""

from __future__ import annotations

import dataclasses
import functools
import pkgutil
import typing
from datetime import timedelta
from types import NoneType
from typing import Any

from harness.wire.schema import NEVER, Field, Message, zero

# kio has types of its own for times, and drops the `Ms` from their names.
TIMES = {"timedelta_i32": "int32", "timedelta_i64": "int64", "datetime_i64": "int64"}
KINDS = TIMES | {"error_code": "int16"}
# kio follows Kafka 4.4, which has renamed this field.
OLD_NAMES = {"TxnOffsetCommitRequest.generation_id_or_member_epoch": "GenerationId"}
# kio leaves out the default of an array of structs.
NULL_BY_DEFAULT = {"ConsumerGroupHeartbeatRequest.topic_partitions", "ListPartitionReassignmentsRequest.topics"}


def _extended(bounds: tuple[int, int], version: int) -> tuple[int, int]:
    """Returns the range that ends with a later version."""
    return version if bounds == NEVER else bounds[0], version


def _default(attribute: dataclasses.Field[Any], kind: str) -> Any:
    """Returns the value of a field that nobody has set."""
    match attribute.default:
        case timedelta() as duration:
            return duration // timedelta(milliseconds=1)
        case None if attribute.metadata.get("kafka_type") in TIMES:
            return -1
        case None if kind != "uuid":
            return None
        case bool() | str() as value:
            return value
        case int() as number:
            return int(number)
    return zero(kind)


def _add_version(fields: list[Field], struct: type, version: int, structs: dict[str, list[Field]]) -> None:
    """Adds the next version of a struct to its fields, and does the same for the structs in it."""
    position = 0
    for attribute in dataclasses.fields(struct):
        annotation, kio_type = attribute.type, attribute.metadata.get("kafka_type")
        if is_optional := NoneType in typing.get_args(annotation):
            annotation = typing.get_args(annotation)[0]
        if is_array := typing.get_origin(annotation) is tuple:
            annotation = typing.get_args(annotation)[0]
        if not kio_type:
            _add_version(structs.setdefault(annotation.__name__, []), annotation, version, structs)
        kind = "[]" * is_array + KINDS.get(kio_type, kio_type or annotation.__name__)
        path = f"{struct.__name__}.{attribute.name}"
        name = OLD_NAMES.get(path) or attribute.name.title().replace("_", "") + "Ms" * (kio_type in TIMES)
        names = [known.name for known in fields]
        if name in names:
            position = names.index(name)
        else:
            fields.insert(position, Field(name, kind, NEVER, NEVER, NEVER, None, None))
        known, tag = fields[position], attribute.metadata.get("tag")
        # kio also writes None for the uuid 0 and for the time -1.
        is_nullable = is_optional and kind != "uuid" and kio_type not in TIMES
        fields[position] = dataclasses.replace(
            known,
            versions=_extended(known.versions, version),
            nullable=_extended(known.nullable, version) if is_nullable else known.nullable,
            tagged=known.tagged if tag is None else _extended(known.tagged, version),
            tag=known.tag if tag is None else tag,
            default=None if path in NULL_BY_DEFAULT else _default(attribute, kind),
        )
        position += 1


@functools.cache
def _classes() -> dict[str, tuple[int, dict[int, str]]]:
    """Returns the API key of each message, and the path of its class for each version."""
    # Benchmarks import the codec with a Python that lacks kio.
    from kio.schema.index import api_key_map, schema_name_map
    from kio.static.constants import EntityType

    found = {}
    for key, api in api_key_map.items():
        for kind in (EntityType.request, EntityType.response):
            paths = {version: kinds[kind] for version, kinds in sorted(schema_name_map[api].items())}
            found[paths[max(paths)].partition(":")[2]] = key, paths
    return found


@functools.cache
def message(name: str) -> Message:
    """Returns the schema of `ProduceRequest`, `ProduceResponse` and so on."""
    key, paths = _classes()[name]
    made = Message(name, key, (min(paths), max(paths)), NEVER, [])
    for version, path in paths.items():
        struct = pkgutil.resolve_name(path)
        _add_version(made.fields, struct, version, made.structs)
        if struct.__flexible__:
            made.flexible = _extended(made.flexible, version)
    return made


def keys() -> dict[int, str]:
    """Returns the key and the name of each API."""
    return {key: name.removesuffix("Request") for name, (key, _) in _classes().items() if name.endswith("Request")}
