#!/usr/bin/env python3
"""Tests the image with Testcontainers for Java, Python and Go, on the API of podman. `make test-containers` runs it.

    in_containers.py [CASE...]

The image is made from CHRONOSDB_BIN and the chronosctl beside it. The test needs root, and runs in namespaces of its own, without a network.
"""

import os
import re
import shutil
import statistics
import sys
import tempfile
from pathlib import Path

from project import BINARY, CACHE, REPOSITORY, Project, example, output_of

sys.path.insert(0, str(REPOSITORY / "compat-tests/deployment"))
from commands import check_start, eventually, prepare_namespaces, run, run_in_namespaces, server  # noqa: E402
from pods import podman  # noqa: E402

SOURCES = Path(__file__).resolve().parent / "containers"
KAFKA_PEER = REPOSITORY / "compat-tests/peers/kafka-peer"
JAVA = ["java", "-cp", ".:jars/*"]
ROUNDS = 3
# These fixtures give the manual's test a container in place of the plugin's node.
PYTHON_FIXTURES = """
import types

@pytest.fixture
def chronosdb(kafka_and_clock):
    return types.SimpleNamespace(kafka=kafka_and_clock[0], clock=kafka_and_clock[1])
"""


def java(project: Project) -> None:
    """The manual's reminder with KafkaContainer, a further listener, and a variable of Kafka."""
    project.run(*JAVA, "ReminderInContainer")
    project.run(*JAVA, "FirstRecord", "listener")


def python(project: Project) -> None:
    """The manual's reminder with a generic container."""
    output_of(project.pytest(example("using/testing.md", "Testcontainers", "python") + PYTHON_FIXTURES + example("using/testing.md", "Python", "python")))


def go(project: Project) -> None:
    """The manual's reminder with a generic container."""
    project.run("./reminders.test")


def first_record(project: Project) -> None:
    """Seconds from the start of a broker until a group has read a record; the median and the range."""
    rounds: dict[str, list[list[float]]] = {}
    for number in range(ROUNDS):
        for name, arguments in {
            "ChronosDB in KafkaContainer": ["container"],
            "ChronosDB as a process": ["process", "19092", "chronosdb", "--for-tests", "--listen=127.0.0.1:19092"],
            "Apache Kafka as a process": ["process", "29092", str(KAFKA_PEER), "start", f"kafka-{number}", "29092"],
        }.items():
            [times] = re.findall(r"seconds: (\S+) (\S+)", project.run(*JAVA, "FirstRecord", *arguments))
            rounds.setdefault(name, []).append([float(time) for time in times])
    for name, times in rounds.items():
        started, read = (f"{statistics.median(column):.2f} ({min(column):.2f} to {max(column):.2f})" for column in zip(*times))
        print(f"  {name}: started {started}, first record {read}")


CASES = {case.__name__: case for case in (java, python, go, first_record)}


def prepare(folder: Path) -> None:
    """Makes the image, installs the libraries and compiles the examples."""
    project = Project(folder, folder / "python/bin/python")
    shutil.copytree(SOURCES, folder, dirs_exist_ok=True)
    project.run(REPOSITORY / "scripts/dist.sh", "image", BINARIES=str(BINARY.parent), DIST=str(folder))
    project.run(KAFKA_PEER, "libs")

    project.run(sys.executable, "-m", "venv", "python")
    project.run(project.python, "-m", "pip", "install", "-r", "requirements.txt", REPOSITORY / "pytest-chronosdb")

    project.run("mvn", "-q", "-B", f"-DoutputDirectory={folder}/jars", "dependency:copy-dependencies")
    project.write("Reminder.java", example("using/testing.md", "Java", "java"))
    project.write("ReminderInContainer.java", example("using/testing.md", "Testcontainers", "java"))
    project.run("javac", "-cp", "jars/*", *folder.glob("*.java"))

    project.write("reminder_test.go", example("using/testing.md", "Go", "go").replace("startNode(t)", "startContainer(t)"))
    project.write("container_test.go", example("using/testing.md", "Testcontainers", "go"))
    project.run("go", "test", "-c", "-o", "reminders.test")


def run_cases(folder: Path, names: list[str]) -> None:
    """Runs the cases. This process has its own network, mounts and process ids."""
    prepare_namespaces()
    [image] = folder.glob("*-image-*.tar")
    socket = f"unix://{folder}/podman.sock"
    project = Project(folder, folder / "python/bin/python")
    project.variables |= {
        "DOCKER_HOST": socket, "DOCKER_CONFIG": f"{folder}/docker",
        # Without a network, Testcontainers cannot pull its own images, which clean up and check the engine.
        "TESTCONTAINERS_RYUK_DISABLED": "true", "TESTCONTAINERS_CHECKS_DISABLE": "true",
        # If this test runs in a container itself, Testcontainers would look for the published ports outside of it.
        "TESTCONTAINERS_HOST_OVERRIDE": "127.0.0.1", "TESTCONTAINERS_CONNECTION_MODE": "docker_host",
    }
    with podman(folder / "podman", image, CACHE / "chart"), server(folder / "podman.log", "podman", "system", "service", "--time=0", socket):
        eventually(lambda: run("podman", f"--url={socket}", "ps"))
        for name in names:
            print(f"{name}: {CASES[name].__doc__}", flush=True)
            CASES[name](project)
    print(f"{len(names)} cases passed")


def main(names: list[str]) -> None:
    """Prepares the project, and starts this script again in new namespaces. The kernel ends all of their processes and mounts with it."""
    if folder := os.environ.get("CHRONOS_CONTAINERS_FOLDER"):
        run_cases(Path(folder), names or list(CASES))
        return
    check_start(names, CASES)
    with tempfile.TemporaryDirectory(prefix="containers-") as folder:
        prepare(Path(folder))
        # The settings of the user's own container engine must not reach the tools.
        variables = {name: value for name, value in os.environ.items() if not name.startswith(("DOCKER_", "CONTAINER_", "TESTCONTAINERS_"))}
        variables |= {"CHRONOS_CONTAINERS_FOLDER": folder, "XDG_CONFIG_HOME": folder, "PATH": f"{os.environ['PATH']}:/usr/sbin"}
        sys.exit(run_in_namespaces([sys.executable, "-B", __file__, *names], variables))


if __name__ == "__main__":
    main(sys.argv[1:])
