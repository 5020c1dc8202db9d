"""One request of each API that the broker answers, with every field filled, in its newest version and its oldest: made from Kafka's own
schemas (compat-tests/oracle/jar.py), for clients send a third of the APIs, and few of the fields."""

import re
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "compat-tests"))

from harness.wire.batch import Record, batch  # noqa: E402
from harness.wire.schema import within  # noqa: E402
from oracle import jar  # noqa: E402

TABLE = HERE.parent / "kafka-compat/src/api_table.rs"
SOME = {"bool": True, "float64": 0.5, "uuid": "0123456789abcdef0123456789abcdef", "bytes": b"bytes",
        "records": batch([Record(key=b"k", value=b"v")], timestamp=1_700_000_000_000)}


def apis():
    """Name, oldest and newest version of each row of the table."""
    rows = re.findall(r"api!\((\w+), (\d+), (\d+)\)", TABLE.read_text(encoding="utf-8"))
    return [(name, int(low), int(high)) for name, low, high in rows]


def filled(message, fields, version):
    """A struct with a value in each field that the version has; a list has one item."""
    made = {}
    for field in fields:
        if within(version, field.versions):
            value = some(message, field, version)
            made[field.name] = [value] if field.is_array else value
    return made


def some(message, field, version):
    """A small value of a field, or of one of its items."""
    kind = field.element
    if kind in message.structs:
        return filled(message, message.structs[kind], version)
    if kind == "string":
        return field.name.lower()
    # What Kafka's clients say where they have nothing to say, as -1 for a replica.
    return SOME.get(kind) or (0 if field.is_array else field.default) or 1


def requests():
    """File name and bytes of each: header and body, as a frame has them after its length."""
    for name, low, high in apis():
        message = jar.message(f"{name}Request")
        for version in sorted({low, high}):
            body = filled(message, message.fields, version)
            yield f"schema-{message.key}v{version}", jar.request(name, version, body, 1, "fuzz")


def write():
    """Writes them; how many there are."""
    made = list(requests())
    for name, data in made:
        (HERE / f"seeds/request/{name}").write_bytes(data)
    return len(made)
