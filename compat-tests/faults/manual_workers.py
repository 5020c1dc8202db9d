#!/usr/bin/env python3
"""Runs the workers of docs/delivery.md, each with a group of its own: manual_workers.py"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from common import create_topic, send_all, wait_until
from nodes import Cluster, Node
from share_worker import WAIT_S

ROOT = Path(__file__).resolve().parents[2]
# This program runs in the Python environment of scripts/clients.sh.
CLIENTS = Path(sys.prefix).parent
ENVIRONMENT = {**os.environ, "NODE_PATH": f"{CLIENTS}/node/node_modules", "PATH": f"{os.environ['PATH']}:/usr/local/go/bin"}
# The programs that run a source file. Go's is compiled first.
COMMANDS = {"python": [sys.executable, "-u"], "java": ["java", "-cp", f"{CLIENTS}/java/deps/*"], "js": ["node"], "go": []}


def run_worker(node: Node, language: str, folder: Path) -> None:
    [source] = re.findall(rf"```{language}\n(.*?)```", (ROOT / "docs/delivery.md").read_text(), re.DOTALL)
    program = folder / f"Worker.{language}"
    program.write_text(source.replace("127.0.0.1:9092", node.kafka).replace("127.0.0.1:9095", node.grpc).replace("mailers", language))
    if language == "go":
        subprocess.run(["go", "build", "-o", folder / "worker", program], cwd=ROOT / "compat-tests/suites/go", env=ENVIRONMENT, check=True)
        program = folder / "worker"
    node.ctl("group", "setup", language, "--from", "earliest").check_returncode()
    with subprocess.Popen([*COMMANDS[language], program], cwd=ROOT, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True) as worker:
        try:
            wait_until(f"{language} accepts the record", lambda: [row["lag"] for row in node.rows("group", "describe", language)] == [0], WAIT_S, 0.2)
        finally:
            worker.kill()
        assert worker.communicate()[0].count("hello") == 1
    print(f"ok {language}", flush=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="workers-") as scratch, Cluster(Path(scratch), []) as cluster:
        cluster.formed()
        create_topic(cluster.bootstrap, "mails")
        send_all(cluster.bootstrap, "mails", ["hello"], timeout_s=WAIT_S)
        for name in COMMANDS:
            run_worker(cluster.nodes[0], name, Path(scratch))
