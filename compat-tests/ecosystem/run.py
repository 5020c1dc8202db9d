"""Runs the guides of docs/frameworks and the outbox guide with the real programs, and prints a table: program, version, result.

    scripts/python.sh -m ecosystem.run [CASE ...] [--brokers kafka,one-node,three-nodes] [--logs DIR]

Each case runs against Apache Kafka, one node and three nodes in turn, and must have the same output with all. A case whose program is missing fails.
With --logs, the logs of a run that fails are kept in a folder.
"""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
import time
import traceback
from contextlib import ExitStack
from pathlib import Path

from ecosystem.brokers import BROKERS
from ecosystem.cases import CASES, Case
from ecosystem.trial import Failed, Trial, expect
from harness.processes import clean_up_on_sigterm


def run_once(name: str, brokers: str, logs: Path | None) -> object:
    """Runs a case against new brokers, and returns the program's output."""
    with tempfile.TemporaryDirectory(prefix="ecosystem-") as folder:
        scratch = Path(folder)
        try:
            with BROKERS[brokers](scratch) as started, ExitStack() as cleanup:
                output = CASES[name].run(Trial(started, scratch, cleanup))
                expect("panics", [line for node in started.nodes for line in node.log_since(0, "panicked")], [])
                return output
        except Exception:
            for log in sorted(scratch.glob("*.log")):
                print(f"== {log.name}", *(line[:300] for line in log.read_text(errors="replace").splitlines()[-25:]), sep="\n")
                if logs:
                    (logs / name / brokers).mkdir(parents=True, exist_ok=True)
                    shutil.copy(log, logs / name / brokers)
            raise


def run_case(name: str, case: Case, selected: list[str], logs: Path | None) -> list[str]:
    """Runs a case against each kind of brokers, and returns its row."""
    version, brokers, outputs = "-", "", {}
    try:
        version = case.version()
        for brokers in (kind for kind in BROKERS if kind in selected and (case.runs_with_kafka or kind != "kafka")):
            started = time.monotonic()
            output = outputs[brokers] = run_once(name, brokers, logs)
            expect("the output beside that of Kafka", output, outputs.get("kafka", output))
            print(f"{name} with {brokers}: ok, {time.monotonic() - started:.0f} s", flush=True)
        if not outputs:
            raise Failed(f"it cannot run with {', '.join(selected)}")
    except Exception as error:
        where = f" with {brokers}" if brokers else ""
        print(f"{name}{where}: FAILED: {error if isinstance(error, Failed) else traceback.format_exc()}", flush=True)
        return [case.program, version, f"FAILED{where}"]
    return [case.program, version, f"ok with {', '.join(outputs)}: {case.shows}"]


def main() -> None:
    """Runs the cases one after the other."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter, epilog="cases: " + " ".join(CASES))
    parser.add_argument("cases", nargs="*", metavar="CASE", default=list(CASES))
    parser.add_argument("--brokers", type=lambda names: names.split(","), default=list(BROKERS))
    parser.add_argument("--logs", type=Path)
    options = parser.parse_args()
    for kind, names, known in (("case", options.cases, CASES), ("brokers", options.brokers, BROKERS)):
        if unknown := [name for name in names if name not in known]:
            sys.exit(f"unknown {kind}: {' '.join(unknown)}; allowed values: {' '.join(known)}")
    rows = [run_case(name, CASES[name], options.brokers, options.logs) for name in options.cases]
    for row in [["program", "version", "result"], ["---"] * 3, *rows]:
        print(f"| {' | '.join(row)} |")
    sys.exit(any(result.startswith("FAILED") for *_, result in rows))


if __name__ == "__main__":
    clean_up_on_sigterm()
    main()
