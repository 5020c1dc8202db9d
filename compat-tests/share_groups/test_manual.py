"""Runs the workers of docs/using/delivery.md."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from harness.clients import create_topic, send_all
from harness.cluster import Cluster
from harness.environment import INSTALLED, REPOSITORY
from harness.needs import need_clients
from harness.waiting import WAIT_S, wait_until
from share_groups.clients import SETTINGS

ENVIRONMENT = {**os.environ, "NODE_PATH": f"{INSTALLED}/node/node_modules", "PATH": f"{os.environ['PATH']}:/usr/local/go/bin"}
# The programs that run a source file. Go's is compiled first.
COMMANDS = {"python": [sys.executable, "-u"], "java": ["java", "-cp", f"{INSTALLED}/java/deps/*"], "js": ["node"], "go": []}
# The jobs that a client has at once take longer than a lock.
SLOW_JOBS = {"python": ("  # the job", "; __import__('time').sleep(1)"), "java": ("// the job", "java.util.concurrent.locks.LockSupport.parkNanos(1_000_000_000);"),
             "js": ("console.log(value.toString())", "(console.log(value.toString()), new Promise((done) => setTimeout(done, 4000)))"),
             "go": ("return nil", "time.Sleep(time.Second); return nil")}

pytestmark = pytest.mark.slow


@pytest.mark.cluster(SETTINGS)
@pytest.mark.parametrize("language", COMMANDS)
def test_the_worker_of_the_manual_does_slow_jobs_once_and_releases_a_failing_one(cluster: Cluster, language: str, scratch: Path) -> None:
    need_clients("node" if language == "js" else language)
    node = cluster.nodes[0]
    create_topic(cluster.bootstrap, "mails", 3)
    for partition in range(3):
        send_all(cluster.bootstrap, "mails", ["hello" if partition else None, "hello"], partition, WAIT_S)
    [source] = re.findall(rf"```{language}\n(.*?)```", (REPOSITORY / "docs/using/delivery.md").read_text(), re.DOTALL)
    assert SLOW_JOBS[language][0] in source
    source = source.replace(*SLOW_JOBS[language])
    program = scratch / f"Worker.{language}"
    program.write_text(source.replace("127.0.0.1:9092", node.kafka).replace("127.0.0.1:9095", node.grpc).replace("mailers", language))
    if language == "go":
        subprocess.run(["go", "build", "-o", scratch / "worker", program], cwd=REPOSITORY / "compat-tests/suites/go", env=ENVIRONMENT, check=True)
        program = scratch / "worker"
    node.ctl("group", "setup", language, "--topic", "mails", "--per-fetch", "1", "--tries", "2", "--lock", "3s").check_returncode()
    with subprocess.Popen([*COMMANDS[language], program], cwd=REPOSITORY, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True) as worker:
        try:
            wait_until(f"{language} accepts the records", lambda: [row["lag"] for row in node.rows("group", "describe", language)] == [0] * 3, WAIT_S, 0.2)
            assert worker.poll() is None
            assert sum(node.metric("chronos_share_failed_tries_total") for node in cluster.nodes) == 2
        finally:
            worker.kill()
        assert worker.communicate()[0].count("hello") == 5
