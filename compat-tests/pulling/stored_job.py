"""A pull job with a progress, for the tests of damaged files and of fixtures. It has no worker."""

from __future__ import annotations

import json

from harness.node import Node

JOB = {"jobId": "pulled.later", "options": {"inbox": "pulled.later", "topic": "pulled", "waitForInbox": True}}
SOURCE = "127.0.0.1:1"
# Only workers interpret it.
PROGRESS = "the progress"


def write(node: Node) -> None:
    for words in (
        ("topic", "create", "pulled", "-p", "1"),
        ("pull", "start", "pulled.later", "--from", SOURCE, "--into", "pulled", "--external-worker"),
        ("rpc", "PullService/SavePullState", json.dumps(JOB | {"value": PROGRESS})),
        ("pull", "pause", "pulled.later"),
    ):
        done = node.ctl(*words)
        assert not done.returncode, done.stderr


def wrong(node: Node) -> dict[str, str]:
    """Returns what is wrong with the job, by the name of its topic."""
    states = node.rows("rpc", "PullService/GetPullState", json.dumps(JOB))
    return {} if [state.get("value") for state in states] == [PROGRESS] else {"pulled": f"the state of its job is {states}"}
