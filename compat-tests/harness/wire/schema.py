"""Describes the fields of Kafka's messages. kio_schemas.py has such a description of each message, and so has oracle/jar.py."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

NEVER = (1, 0)
PRIMITIVES = {
    "bool", "int8", "int16", "uint16", "int32", "uint32", "int64", "float64", "string", "uuid", "bytes", "records",
}


def within(version: int, bounds: tuple[int, int]) -> bool:
    """Whether a version lies in an inclusive pair."""
    return bounds[0] <= version <= bounds[1]


@dataclass(frozen=True)
class Field:
    """One field of a struct, with everything the wire depends on."""

    name: str
    kind: str  # a primitive, a struct's name, or "[]" and one of them
    versions: tuple[int, int]
    nullable: tuple[int, int]
    tagged: tuple[int, int]
    tag: int | None
    default: Any

    @property
    def is_array(self) -> bool:
        """Whether this is an array."""
        return self.kind.startswith("[]")

    @property
    def element(self) -> str:
        """The type of an element, or of the field itself."""
        return self.kind.removeprefix("[]")


@dataclass
class Message:
    """A request or a response."""

    name: str
    key: int
    valid: tuple[int, int]
    flexible: tuple[int, int]
    fields: list[Field]
    structs: dict[str, list[Field]] = field(default_factory=dict)


def zero(kind: str) -> Any:
    """Returns the value that Kafka gives a field without a default."""
    if kind.startswith("[]"):
        return []
    values = {"bool": False, "float64": 0.0, "string": "", "uuid": "0" * 32, "bytes": b"", "records": b""}
    return values.get(kind, 0 if kind in PRIMITIVES else {})
