"""Runs the manual's tests of a three-day reminder, and prints how long each takes without the start of its runtime."""

import re
import shutil
from pathlib import Path

import pytest

from for_tests.project import CACHE, Project, example, output_of
from harness.environment import REPOSITORY
from harness.needs import need_clients

TIMED_JAVA = """
public class Timed {
    public static void main(String[] args) throws Exception {
        for (String run : new String[] {"first", "second"}) {
            long started = System.nanoTime();
            Reminder.main(args);
            System.out.println(run + " " + (System.nanoTime() - started) / 1e9);
        }
    }
}
"""

pytestmark = pytest.mark.slow


def number(pattern: str, output: str) -> float:
    """Returns the number that the pattern's group finds."""
    found = re.search(pattern, output)
    assert found, f"expected {pattern} in:\n{output}"
    return float(found[1])


def python(project: Project) -> float:
    project.install_plugin()
    output_of(project.pytest(example("using/testing.md", "Python", "python"), PYTEST_ADDOPTS="--junit-xml=report.xml"))
    return number(r'name="test_reminder" time="([\d.]+)"', (project.folder / "report.xml").read_text())


def java(project: Project) -> float:
    classes = f".:{CACHE}/clients/java/deps/*"
    project.run("javac", "-cp", classes, project.write("Reminder.java", example("using/testing.md", "Java", "java")), project.write("Timed.java", TIMED_JAVA))
    output = project.run("java", "-cp", classes, "Timed")
    first, second = (number(rf"{run} ([\d.]+)", output) for run in ("first", "second"))
    print(f"java: {first:.2f} s for the first run in a JVM, which loads the classes of the client")
    return second


def go(project: Project) -> float:
    # The dependencies of the Go suite are already downloaded.
    for name in ("go.mod", "go.sum"):
        shutil.copy(REPOSITORY / "compat-tests/suites/go" / name, project.folder)
    project.write("reminder_test.go", example("using/testing.md", "Go", "go"))
    return number(r"PASS: TestReminder \(([\d.]+)s", project.run("go", "test", "-v", "-count=1"))


def node(project: Project) -> float:
    program = project.write("reminder.test.js", example("clients/node.md", "In tests", "js"))
    output = project.run("node", "--test", "--test-reporter=tap", program, NODE_PATH=f"{CACHE}/clients/node/node_modules")
    return number(r"duration_ms: ([\d.]+)", output) / 1000


LANGUAGES = {language.__name__: language for language in (python, java, go, node)}


@pytest.mark.parametrize("language", LANGUAGES)
def test_the_test_of_the_manual_gets_its_reminder(language: str, scratch: Path) -> None:
    need_clients(language)
    print(f"{language}: {LANGUAGES[language](Project(scratch)):.2f} s")
