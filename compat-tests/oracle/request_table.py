"""Prints kafka-compat/src/schema/table.rs: the types and versions of the fields of each supported request, from Kafka's jar.

    scripts/python.sh -m oracle.request_table
"""

from __future__ import annotations

import re
from pathlib import Path

from harness.wire import schema
from oracle import jar

API_TABLE = Path(__file__).resolve().parents[2] / "kafka-compat/src/api_table.rs"
FIXED = {"bool": 1, "int8": 1, "int16": 2, "uint16": 2, "int32": 4, "uint32": 4, "int64": 8, "float64": 8, "uuid": 16}
HEAD = """\
//! The fields of all supported requests in Kafka 4.3.1. Do not edit: `compat-tests/oracle/request_table.py` prints this file.

use super::{
    Kind::{Array, Bytes, Fixed, String, Struct},
    LAST, Schema, field, schema,
};

#[rustfmt::skip]
pub(super) const REQUESTS: &[Schema] = &["""


def versions(bounds: tuple[int, int]) -> str:
    """Returns a range of versions in Rust."""
    return f"{bounds[0]}..={'LAST' if bounds[1] == 32767 else bounds[1]}" if bounds != schema.NEVER else "LAST..=LAST"


def kind_of(name: str, message: schema.Message) -> str:
    """Returns a type in Rust."""
    if name.startswith("[]"):
        return f"Array(&{kind_of(name[2:], message)})"
    if name in FIXED:
        return f"Fixed({FIXED[name]})"
    if name in schema.PRIMITIVES:
        return "String" if name == "string" else "Bytes"
    return f"Struct({fields_of(message.structs[name], message)})"


def fields_of(fields: list[schema.Field], message: schema.Message) -> str:
    """Returns a list of fields in Rust."""
    texts = []
    for field in fields:
        text = f"field({kind_of(field.kind, message)}, {versions(field.versions)})"
        if field.nullable != schema.NEVER:
            text += f".nullable({versions(field.nullable)})"
        if field.tag is not None:
            text += f".tagged({field.tag}, {versions(field.tagged)})"
        texts.append(text)
    return f"&[{', '.join(texts)}]"


def supported_apis() -> list[str]:
    """Returns the names in the node's table of APIs."""
    return re.findall(r"api!\((\w+),", API_TABLE.read_text())


def main() -> None:
    """Prints a row for each API of the table of APIs, and for those of streams groups."""
    print(HEAD)
    names = [*supported_apis(), "StreamsGroupHeartbeat", "StreamsGroupDescribe"]
    for name in sorted(names, key=lambda name: jar.message(f"{name}Request").key):
        message = jar.message(f"{name}Request")
        print(f"    // {name}\n    schema({message.key}, {versions(message.flexible)}, {fields_of(message.fields, message)}),")
    print("];")


if __name__ == "__main__":
    main()
