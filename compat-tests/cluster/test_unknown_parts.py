"""Lists and describes while the only replica of some partitions is lost: a part that is not known is never shown as none."""

from __future__ import annotations

import json
import subprocess
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.cluster import Cluster
from harness.environment import chronosctl
from harness.node import Node
from harness.probes import ask
from harness.waiting import WAIT_S, wait_until

NOT_LEADER_OR_FOLLOWER = 6
COORDINATOR_NOT_AVAILABLE = 15
ONE_SHARD = ["offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1", "share.coordinator.state.topic.num.partitions=1"]
# Each command, the lags that it prints, and a part of its error.
INCOMPLETE = [
    ("group describe workers", [], "cannot read the lag of workers"),
    ("group describe readers", [None], "no leader answers for t-0"),
    ("group list", [None, None], "cannot read the lag of workers"),
    ("txn list", [], "__transaction_state-0 has no leader"),
    ("topic describe t", [], "the offsets of t-0 are not known"),
    ("schedule stats", [], "3 partitions are offline"),
    ("dedup stats", [], "3 partitions are offline"),
]


def leader_hint(node: Node, topic: str) -> dict[str, int] | None:
    """Fetches from a node that does not lead the first partition of a topic. Returns the leader that the response names, if any."""
    topic_id = ask(node, "Metadata", 12, {"Topics": [{"Name": topic}]})["Topics"][0]["TopicId"]
    response = ask(node, "Fetch", 16, {"Topics": [{"TopicId": topic_id, "Partitions": [{"Partition": 0}]}]})
    partition = response["Responses"][0]["Partitions"][0]
    assert partition["ErrorCode"] == NOT_LEADER_OR_FOLLOWER
    return partition.get("CurrentLeader")


@pytest.mark.slow
@pytest.mark.cluster([*ONE_SHARD, "min.insync.replicas=1"])
def test_a_command_names_the_part_that_is_not_known_and_fails(cluster: Cluster) -> None:
    one, two, _ = cluster.nodes
    wait_until("the topic of transactions exists", lambda: not ask(one, "FindCoordinator", 2, {"Key": "any", "KeyType": 1})["ErrorCode"], WAIT_S)
    moves = [f"cluster move {topic}-0 --to 2 --fewer-replicas" for topic in ("t", "__share_group_state", "__transaction_state")]
    seeks = [f"group seek {group} -t t --to earliest" for group in ("readers", "workers")]
    for command in "topic create t -p 1", "produce t -v a", "group setup workers --tries 3", *seeks, *moves:
        done = one.ctl(*command.split())
        assert not done.returncode, f"{command}: {done.stderr}"
    two.kill()
    wait_until("three partitions have no leader", lambda: sum(row["leader"] not in (1, 2, 3) for row in one.rows("cluster", "leaders")) == 3, WAIT_S, 0.2)
    assert ask(one, "ListTransactions", 0, {})["ErrorCode"] == COORDINATOR_NOT_AVAILABLE
    assert leader_hint(one, "t") is None, "a hint without a leader crashes librdkafka"
    assert "1 offline" in urllib.request.urlopen(f"http://{one.http}/ui/topics", timeout=WAIT_S).read().decode()

    with ThreadPoolExecutor(len(INCOMPLETE)) as pool:
        results = pool.map(lambda case: one.ctl(*case[0].split(), "-o", "json"), INCOMPLETE)
        for (command, lags, error), done in zip(INCOMPLETE, results, strict=True):
            rows = [json.loads(line) for line in done.stdout.splitlines()]
            assert done.returncode == 1 and error in done.stderr, f"{command}: {done.stdout}{done.stderr}"
            assert [row["lag"] for row in rows if "lag" in row] == lags, command

    two.start()

    def is_complete() -> bool:
        done = one.ctl("group", "describe", "workers", "readers", "-o", "json")
        assert done.returncode or [json.loads(line)["lag"] for line in done.stdout.splitlines()] == [1, 1], done.stdout
        return not done.returncode

    wait_until("the lags are known", is_complete, WAIT_S)
    assert leader_hint(one, "t")["LeaderId"] == 2

    done = subprocess.run([chronosctl(), "--bootstrap", one.kafka, "--admin", f"{one.host}:1", "group", "list"], capture_output=True, text=True, check=False)
    assert done.returncode == 1 and "workers" in done.stdout and "needs the admin API" in done.stderr, done
