"""Kafka's own message schemas, read from the jar of the Kafka that the oracle asks, so that both always have the same version."""

from __future__ import annotations

import functools
import json
import zipfile
from typing import Any

from harness.environment import KAFKA_LIBS
from harness.wire import codec
from harness.wire.schema import NEVER, Field, Message, zero

FOLDER = "common/message/"


def _range(text: str | None) -> tuple[int, int]:
    """Parses `"3+"`, `"0-2"`, `"4"` or `"none"` as an inclusive pair."""
    if text is None or text == "none":
        return NEVER
    if text.endswith("+"):
        return int(text[:-1]), 32767
    low, _, high = text.partition("-")
    return int(low), int(high or low)


def _default(spec: dict[str, Any]) -> Any:
    """Returns the value that Kafka's generated code gives a field that nobody has set."""
    text, kind = str(spec.get("default", "")), spec["type"]
    if not text:
        return zero(kind)
    if text == "null":
        return None
    if kind == "bool":
        return text.lower() == "true"
    return text if kind == "string" else int(text, 0)


def _fields(specs: list[dict[str, Any]], structs: dict[str, list[Field]]) -> list[Field]:
    """Returns the fields of a struct, and adds the structs that they define to `structs`."""
    made = []
    for spec in specs:
        name, kind = spec["name"], spec["type"]
        if "fields" in spec:
            structs[kind.removeprefix("[]")] = _fields(spec["fields"], structs)
        made.append(Field(
            name=name[0].upper() + name[1:],
            kind=kind,
            versions=_range(spec.get("versions")),
            nullable=_range(spec.get("nullableVersions")),
            tagged=_range(spec.get("taggedVersions")),
            tag=spec.get("tag"),
            default=_default(spec),
        ))
    return made


@functools.cache
def _jar() -> zipfile.ZipFile:
    found = sorted(KAFKA_LIBS.glob("kafka-clients-*.jar"))
    if not found:
        raise SystemExit(f"no kafka-clients jar in {KAFKA_LIBS}: run compat-tests/peers/kafka-peer libs")
    return zipfile.ZipFile(found[-1])


@functools.cache
def message(name: str) -> Message:
    """Returns the schema of `ProduceRequest`, `ProduceResponse` and so on."""
    lines = _jar().read(f"{FOLDER}{name}.json").decode().splitlines()
    spec = json.loads("\n".join(line for line in lines if not line.lstrip().startswith("//")))
    structs: dict[str, list[Field]] = {}
    for common in spec.get("commonStructs", []):
        structs[common["name"]] = _fields(common["fields"], structs)
    fields = _fields(spec.get("fields", []), structs)
    return Message(spec["name"], spec["apiKey"], _range(spec["validVersions"]), _range(spec.get("flexibleVersions")), fields, structs)


@functools.cache
def keys() -> dict[int, str]:
    """Returns the key and the name of each API."""
    schemas = [message(path.removeprefix(FOLDER).removesuffix(".json")) for path in _jar().namelist() if path.startswith(FOLDER) and path.endswith("Request.json")]
    return {schema.key: schema.name.removesuffix("Request") for schema in schemas}


request = functools.partial(codec.request, schemas=message)
response = functools.partial(codec.response, schemas=message)
