"""A user's project outside of the checkout, with chronosdb on its PATH."""

import os
import re
import subprocess
import sys
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
BINARY = Path(os.environ.get("CHRONOSDB_BIN") or REPOSITORY / "target/debug/chronosdb").resolve()
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "chronosdb"
TIMEOUT_S = 600


def example(page: str, heading: str, language: str) -> str:
    """Returns the only code block of a language in a section of a page of the manual."""
    section = (REPOSITORY / "docs" / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    [source] = re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)
    return source


class Project:
    """Writes files and runs programs in an empty folder."""

    def __init__(self, folder: Path, python: Path = Path(sys.executable)) -> None:
        self.folder, self.python = folder, python
        self.temporary = folder / "tmp"
        self.temporary.mkdir(exist_ok=True)
        self.variables = {name: value for name, value in os.environ.items() if not name.startswith(("CHRONOS", "PYTEST_"))}
        self.variables |= {"PATH": f"{BINARY.parent}:{os.environ['PATH']}:/usr/local/go/bin", "PYTHONPATH": str(folder / "site"), "TMPDIR": str(self.temporary)}

    def write(self, name: str, text: str) -> Path:
        """Writes a file and returns its path."""
        path = self.folder / name
        path.write_text(text)
        return path

    def try_run(self, *command: str | Path, **variables: str) -> subprocess.CompletedProcess[str]:
        """Runs a command with further environment variables. The result's `stdout` has both outputs."""
        return subprocess.run(
            command, cwd=self.folder, env=self.variables | variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=TIMEOUT_S
        )

    def run(self, *command: str | Path, **variables: str) -> str:
        """Runs a command, which must succeed, and returns both of its outputs."""
        return output_of(self.try_run(*command, **variables))

    def install_plugin(self) -> None:
        """Installs the pytest plugin into the project. The Python environment has its dependencies, so pip needs no network."""
        self.run(self.python, "-m", "pip", "install", "--no-index", "--no-build-isolation", "--no-deps", "--target=site", REPOSITORY / "pytest-chronosdb")

    def pytest(self, source: str, **variables: str) -> subprocess.CompletedProcess[str]:
        """Runs pytest on a file with this text."""
        return self.try_run(self.python, "-B", "-m", "pytest", "-q", self.write("test_example.py", source), **variables)


def output_of(done: subprocess.CompletedProcess[str]) -> str:
    """Returns the output of a command, which must have succeeded."""
    assert done.returncode == 0, f"{done.args}: exit code {done.returncode}\n{done.stdout}"
    return done.stdout
