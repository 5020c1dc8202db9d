#!/usr/bin/env python3
"""Checks that the code has the messages that the manual quotes.

    scripts/check_messages.py [PAGE...]

A message is a code span with a space that does not begin with a program or an option. "…" stands for a name or a number. The fixed words between them must
be in texts of the code. An error names its cause behind ": ", so the words on both sides of it may be in different texts.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PAGES = ["docs/troubleshooting.md", "docs/operating/operations.md"]
CRATES = ["libs", "storage", "scheduler", "kafka-compat", "admin", "broker"]
PROGRAMS = {"chown", "chronosctl", "chronosdb", "journalctl", "kafka-configs", "kill", "ls", "ss", "systemctl"}
# Messages of the operating system, of systemd, of RocksDB and of librdkafka.
FOREIGN = [
    "Address already in use (os error 98)",
    "Broker: Offset out of range",
    "Corruption",
    "Failed to set up special execution directory",
    "Local: Message timed out",
    "Out of memory",
    "Permission denied (os error 13)",
    "Too many open files (os error 24)",
]

CODE_BLOCK = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
CODE_SPAN = re.compile(r"`([^`]+)`")
COMMENT = re.compile(r"^\s*//.*$", re.MULTILINE)
TEXT = re.compile(r'"((?:[^"\\]|\\.)*)"', re.DOTALL)
CONTINUED_LINE = re.compile(r"\\\n\s*")
PLACEHOLDER = re.compile(r"\{[^{}]*\}")


def quoted_messages(page: Path) -> Iterator[tuple[int, str]]:
    """Yields the line and the text of each quoted message."""
    text = CODE_BLOCK.sub(lambda block: "\n" * block.group().count("\n"), page.read_text(encoding="utf-8"))
    for number, line in enumerate(text.splitlines(), start=1):
        for span in CODE_SPAN.findall(line):
            if " " in span and not span.startswith("-") and span.split()[0] not in PROGRAMS:
                yield number, span


def texts_of_code() -> str:
    """Returns all texts of the code, one per line, with "…" for each placeholder."""
    texts: list[str] = []
    for crate in CRATES:
        for file in sorted((ROOT / crate).glob("**/src/**/*.rs")):
            code = COMMENT.sub("", file.read_text(encoding="utf-8"))
            texts += (CONTINUED_LINE.sub("", text) for text in TEXT.findall(code.partition("#[cfg(test)]\nmod tests {")[0]))
    return "\n".join(PLACEHOLDER.sub("…", text) for text in texts)


def missing_words(message: str, texts: str) -> list[str]:
    """Returns the fixed words of a message that the code does not have."""
    for foreign in FOREIGN:
        message = message.replace(foreign, "…")
    parts = [part.strip() for part in message.split("…")]
    # Many texts have a colon themselves.
    parts = [piece for part in parts for piece in ([part] if part in texts else part.split(": "))]
    return [part for part in parts if part.strip(" :'") not in texts]


def main() -> int:
    pages = [Path(name).resolve() for name in sys.argv[1:]] or [ROOT / name for name in PAGES]
    texts = texts_of_code()
    checked = wrong = 0
    for page in pages:
        for line, message in quoted_messages(page):
            checked += 1
            if missing := missing_words(message, texts):
                wrong += 1
                words = ", ".join(map(repr, missing))
                print(f"{page.relative_to(ROOT)}:{line}: no text in the code has {words}")
    print(f"{checked} quoted messages, {wrong} of them not in the code")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
