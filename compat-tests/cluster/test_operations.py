"""What orchestrators and the tools of operators ask of each node."""

from __future__ import annotations

import shutil

import pytest

from harness.clients import producer
from harness.cluster import Cluster
from harness.node import Node
from harness.probes import ask, health
from harness.waiting import WAIT_S, wait_until

from .test_maintenance import create, ctl, reasons

NOT_LEADER_OR_FOLLOWER, REPLICA_NOT_AVAILABLE = 6, 9


def test_a_node_is_synced_after_its_refill_and_stays_so(cluster: Cluster) -> None:
    first, second, third = cluster.nodes
    create(cluster, "orders", [[1, 2, 3]], 3)
    ctl(first, "throttle 1kB")
    third.kill()
    shutil.rmtree(third.data)
    third.start()
    wait_until("the throttle is reported", lambda: third.is_ready() and "REFILL_THROTTLED" in reasons(first), WAIT_S, 0.2)
    wait_until("its metric", lambda: second.metric('chronos_health_problems{reason="REFILL_THROTTLED"}') == 1, WAIT_S, 0.5)
    assert [node.readiness("?synced") for node in cluster.nodes] == [200, 200, 503]
    ctl(first, "throttle off")
    wait_until("the node is in sync", lambda: third.readiness("?synced") == 200, WAIT_S, 0.1)
    assert second.stop() == 0
    wait_until("the others are ready", lambda: first.readiness("?synced") == third.readiness("?synced") == 200, WAIT_S, 0.1)


def test_each_replica_answers_for_its_log(cluster: Cluster) -> None:
    create(cluster, "orders", [[1, 2]])
    sender = producer(cluster.bootstrap, **{"enable.idempotence": True})
    sender.produce("orders", "a")
    assert not sender.flush(WAIT_S)

    def answers(node: Node) -> tuple[int, int, int]:
        folder = ask(node, "DescribeLogDirs", 2, {"Topics": None})["Results"][0]["LogDir"]
        altered = ask(node, "AlterReplicaLogDirs", 2, {"Dirs": [{"Path": folder, "Topics": [{"Name": "orders", "Partitions": [0]}]}]})
        [described] = ask(node, "DescribeProducers", 0, {"Topics": [{"Name": "orders", "PartitionIndexes": [0]}]})["Topics"][0]["Partitions"]
        return altered["Results"][0]["Partitions"][0]["ErrorCode"], described["ErrorCode"], len(described["ActiveProducers"])

    expected = [(0, 0, 1), (0, 0, 1), (REPLICA_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER, 0)]
    wait_until("both replicas answer", lambda: list(map(answers, cluster.nodes)) == expected, WAIT_S, 0.2)


@pytest.mark.node(["forward.topics=*", "forward.bootstrap.servers=127.0.0.1:1", 'forward.client=acks=all,sasl.jaas.config=M required password="hunter2";'])
def test_client_settings_of_the_first_release_stop_only_their_job(node: Node) -> None:
    wait_until("health names the setting", lambda: "acks cannot be set" in str(health(node)), WAIT_S, 0.2)
    assert "correct forward.client: sasl.jaas.config" in node.log()
    assert "hunter2" not in node.log() + str(node.rows("config", "get")) + str(node.rows("forward", "status"))
    assert node.stop() == 0 and not any(b"hunter2" in file.read_bytes() for file in node.data.glob("*/kv/*"))
