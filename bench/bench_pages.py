"""Measures the tables of docs/benchmarks.md one after the other, and writes their figures into that page and into the README.

The pages say what is measured. A line "Measured by `COMMAND`." names a benchmark. A row of a table names its figure in a comment at the end
of its first cell, and the title of a column names the program that is measured. A column "ratio" divides the first figure by the one on its left.

The results of each command are kept for the build and the kind of machine, so a run that is interrupted continues with the next table. A page is
written only when all its figures are there, so that it never mixes builds or machines. Arguments are parts of commands to measure again.
"""

from __future__ import annotations

import hashlib
import os
import platform
import re
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import bench_table
from bench_machine import processor, say

ROOT = Path(__file__).resolve().parent.parent
BENCHMARKS, README = ROOT / "docs/benchmarks.md", ROOT / "README.md"
COMMAND = re.compile(r"^Measured by `([^`]+)`\.$", re.MULTILINE)
ROW = re.compile(r"^\| (.* <!-- (\w+) -->) \|")
SETUP = re.compile(r"(?<=<!-- setup -->).*?(?=<!-- /setup -->)")
SETUP_FILE = "setup.txt"
RATIO = "ratio"
# The title of a column, and its side in the results.
SIDES = {"ChronosDB": "ours", "Kafka": "peer", "Redis": "redis", "NATS": "nats"}
NOT_MEASURED = "–"

# The figures of one row: for each side, the value of each round.
Sides = dict[str, dict[int, float]]


def setup() -> str:
    """Describes the build and the machine."""
    commit = subprocess.check_output(["git", "describe", "--always", "--dirty", "--abbrev=8", "--exclude=*"], cwd=ROOT, text=True).strip()
    memory_gb = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return f"commit {commit} on {time.strftime('%Y-%m-%d')}, with {os.cpu_count()} cores of an {processor()} and {memory_gb:.0f} GB of memory"


def results_folder() -> Path:
    """Returns the folder for the results of this build on this kind of machine."""
    digest = hashlib.sha256(f"{processor()} {os.cpu_count()} {platform.release()}".encode())
    for program in "CHRONOSDB_BIN", "CHRONOSCTL_BIN":
        digest.update(Path(os.environ[program]).read_bytes())
    folder = (ROOT / os.environ.get("CARGO_TARGET_DIR", "target")) / "bench-pages" / digest.hexdigest()[:16]
    if not folder.exists():
        folder.mkdir(parents=True)
        (folder / SETUP_FILE).write_text(setup())
    return folder


def measure(command: str, results: Path) -> None:
    """Runs a benchmark. Its results are kept only if all its runs have succeeded."""
    say(f"== {command}")
    partial = results.with_suffix(".partial")
    partial.write_text("")
    status = subprocess.run(["bash", "-c", command], cwd=ROOT, env=os.environ | {"RESULTS": str(partial)}).returncode
    if status or any("failed" in line for line in bench_table.read(partial)):
        say(f"FAILED: {command}")
    else:
        partial.replace(results)


def cells(titles: list[str], sides: Sides) -> Iterator[str]:
    """Yields the figures of a row: medians of the rounds, and of the ratios within each round."""
    for left, title in zip([RATIO, *titles], titles):
        if title == RATIO:
            figures = bench_table.ratios(sides.get(SIDES[titles[0]], {}), sides.get(SIDES[left], {}))
        else:
            figures = list(sides.get(SIDES[title], {}).values())
        yield bench_table.figure(statistics.median(figures)) if figures else NOT_MEASURED


def with_figures(page: str, rows: dict[str, Sides]) -> str:
    """Returns a page with the figures of these rows."""
    lines = page.split("\n")
    titles: list[str] = []
    for number, line in enumerate(lines):
        if line.startswith("|---"):
            titles = [title.strip() for title in lines[number - 1].strip("|").split("|")[1:]]
        elif row := ROW.match(line):
            lines[number] = "| " + " | ".join([row[1], *cells(titles, rows[row[2]])]) + " |"
    return "\n".join(lines)


def main(again: list[str]) -> None:
    if absent := [program for program in ("redis-server", "go") if not shutil.which(program, path=f"{os.environ['PATH']}:/usr/local/go/bin")]:
        sys.exit(f"cannot measure the peers; install {' and '.join(absent)}")
    folder = results_folder()
    rows: dict[str, Sides] = {}
    for command in COMMAND.findall(BENCHMARKS.read_text(encoding="utf-8")):
        results = folder / f"{hashlib.sha256(command.encode()).hexdigest()[:16]}.jsonl"
        if not results.exists() or any(part in command for part in again):
            measure(command, results)
        if results.exists():
            rows |= bench_table.values_by_row(bench_table.read(results))
    pages = {path: path.read_text(encoding="utf-8") for path in (BENCHMARKS, README)}
    named = [row[2] for page in pages.values() for line in page.split("\n") if (row := ROW.match(line))]
    if missing := [name for name in named if name not in rows]:
        sys.exit(f"the pages are unchanged, because these rows have no figures: {' '.join(missing)}; run the command again to measure them")
    for path, page in pages.items():
        path.write_text(SETUP.sub((folder / SETUP_FILE).read_text(), with_figures(page, rows)), encoding="utf-8")
        say(f"wrote {path.relative_to(ROOT)}")


if __name__ == "__main__":
    try:
        main(sys.argv[1:])
    except KeyboardInterrupt:
        sys.exit(130)
