"""A pytest plugin that runs the Rust tests of `tests/`, so that both languages share workers, marks and the table of durations.

The tests are found in the source, which needs no build. A comment gives them marks:

    // pytest: slow, alone                          above the attributes of one test
    // pytestmark: long(target="test-packages")     for all tests of a file
"""

from __future__ import annotations

import ast
import json
import re
import subprocess
import tempfile
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from harness.environment import BUILD, COMPAT_TESTS
from harness.processes import run

SOURCES = COMPAT_TESTS / "tests"
# scripts/build-tests.sh stores cargo's messages here.
BUILD_MESSAGES = BUILD / "debug/tests.json"
TEST_ATTRIBUTE = r"#\[(?:tokio::)?test\b"
TEST = re.compile(rf"^(?:// pytest: (?P<marks>.*)\n)?{TEST_ATTRIBUTE}(?s:.*?)^(?:async )?fn (?P<name>\w+)", re.MULTILINE)
FILE_MARKS = re.compile(r"^// pytestmark: (.*)", re.MULTILINE)
# The line of `tool::skip`. It may follow the name of the test.
SKIPPED = re.compile(r"(?:^|\.\.\. )skipped: (.*)", re.MULTILINE)


def parse_marks(text: str) -> Iterator[pytest.MarkDecorator]:
    """Parses a list such as `alone, long(target="soak")`."""
    marks = ast.parse(f"[{text}]", mode="eval").body
    assert isinstance(marks, ast.List)
    for mark in marks.elts:
        if isinstance(mark, ast.Call):
            yield getattr(pytest.mark, ast.unparse(mark.func))(**{str(word.arg): ast.literal_eval(word.value) for word in mark.keywords})
        else:
            yield getattr(pytest.mark, ast.unparse(mark))


@cache
def built_programs() -> dict[Path, str]:
    """Returns each built program by the path of its main source file, relative to `tests/`."""
    if not BUILD_MESSAGES.exists():
        pytest.fail(f"there is no {BUILD_MESSAGES}; run scripts/build-tests.sh", pytrace=False)
    messages = map(json.loads, BUILD_MESSAGES.read_text().splitlines())
    tests = [message for message in messages if message.get("executable") and message["target"]["kind"] == ["test"]]
    return {Path(*Path(test["target"]["src_path"]).parts[-2:]): test["executable"] for test in tests}


class RustTest(pytest.Function):
    """One test function. Its fixtures are those that all tests have."""

    def __init__(self, **arguments: Any) -> None:
        super().__init__(callobj=lambda: None, **arguments)

    def runtest(self) -> None:
        """Runs the test in a process of its own."""
        program, *modules = self.path.relative_to(SOURCES).with_suffix("").parts
        name = "::".join([*(module for module in modules if module not in ("main", "mod")), self.name])
        command = [built_programs()[Path(program, "main.rs")], "--exact", name]
        # The program would succeed without a test.
        if f"{name}: test" not in run(*command, "--list"):
            pytest.fail(f"the program {program} lacks {name}; declare its module, and run scripts/build-tests.sh", pytrace=False)
        # A pipe would stay open as long as any process that the test has started.
        with tempfile.TemporaryFile() as file:
            try:
                status = subprocess.call([*command, "--nocapture"], cwd=COMPAT_TESTS, stdin=subprocess.DEVNULL, stdout=file)
            finally:
                file.seek(0)
                print(output := file.read().decode(errors="replace"))
        if status:
            pytest.fail(f"the test has ended with status {status}", pytrace=False)
        if skipped := SKIPPED.search(output):
            pytest.skip(skipped[1])

    def reportinfo(self) -> tuple[Path, int, str]:
        """Returns the place and the title for reports."""
        return self.path, 0, self.name


class RustFile(pytest.File):
    """The tests of one source file."""

    def collect(self) -> Iterator[RustTest]:
        """Finds the tests and their marks."""
        source = self.path.read_text()
        tests = list(TEST.finditer(source))
        if len(tests) != len(re.findall(TEST_ATTRIBUTE, source)):
            raise self.CollectError("a test is not found: move it out of its inner module or macro")
        if source.count("// pytest:") != sum(bool(test["marks"]) for test in tests):
            raise self.CollectError("a comment `// pytest:` must stand directly above the attribute of a test")
        for test in tests:
            item = RustTest.from_parent(self, name=test["name"])
            for mark in parse_marks(", ".join(filter(None, [test["marks"], *FILE_MARKS.findall(source)]))):
                item.add_marker(mark)
            yield item


def pytest_collect_file(parent: pytest.Collector, file_path: Path) -> RustFile | None:
    """Collects the Rust files of `tests/`."""
    is_test = file_path.suffix == ".rs" and file_path.is_relative_to(SOURCES)
    return RustFile.from_parent(parent, path=file_path) if is_test else None
