"""Mistakes of producers, consumers, workers and operators."""

import contextlib

import pytest

from harness import probes
from harness.clients import consumer, producer
from harness.environment import chronosctl
from harness.node import Node
from harness.processes import Process
from harness.waiting import WAIT_S

from .prometheus import Prometheus
from .steps import Background, ctl, send

pytestmark = pytest.mark.long(target="test-alerts")


def test_producers(prometheus: Prometheus, watched: Node) -> None:
    ctl(watched, "topic create t")
    sender = producer(watched.kafka, **{"enable.idempotence": False})
    with Background() as load:
        with prometheus.fault("a producer sends an invalid delay", "BatchesRefused"):
            load.repeat(lambda: send(sender, "t", deliver_after="soon"))
        ctl(watched, "topic create ids")
        with prometheus.fault("a producer gives all records one id", "ManyCopies"):
            load.repeat(lambda: send(sender, "ids", 50, message_id="same"))
        with prometheus.advice("stop the producer", *prometheus.rows):
            load.close()
    with prometheus.fault("`cluster pause-deliveries`", "DeliveriesPaused"):
        ctl(watched, "cluster pause-deliveries")
    with prometheus.advice("`cluster resume-deliveries`", "DeliveriesPaused"):
        ctl(watched, "cluster resume-deliveries")


def test_many_held_records(prometheus: Prometheus, watched: Node) -> None:
    ctl(watched, "topic create t -c segment.bytes=1048576 -c retention.ms=1000")
    sender = producer(watched.kafka)
    with Background() as load:
        with prometheus.fault("a loop holds records for longer than the retention", "PendingGrows", "PendingPinsDisk"):
            load.repeat(lambda: send(sender, "t", 200, "v" * 2000, deliver_after="24h"))
        with prometheus.advice("stop the producer, `schedule cancel`", *prometheus.rows):
            load.close()
            ctl(watched, "schedule cancel -t t --all")


def join(node: Node, instance: str | None) -> None:
    """Joins a group as a consumer does that starts and ends. A static member, which has an `instance`, does not leave."""
    member = {"GroupId": "restarting", "MemberId": "", "GroupInstanceId": instance}
    request = {"SessionTimeoutMs": 30_000, "RebalanceTimeoutMs": 30_000, "ProtocolType": "test", "Protocols": [{"Name": "test", "Metadata": b""}]}
    joined = probes.ask(node, "JoinGroup", 5 if instance else 3, member | request, WAIT_S)
    assert joined and not joined["ErrorCode"], joined
    member["MemberId"] = joined["MemberId"]
    probes.ask(node, "SyncGroup", 3, member | {"GenerationId": joined["GenerationId"], "Assignments": []})
    if not instance:
        probes.ask(node, "LeaveGroup", 1, {"GroupId": "restarting", "MemberId": joined["MemberId"]})


def test_consumers(prometheus: Prometheus, watched: Node) -> None:
    ctl(watched, "topic create t", "topic create empty", "group seek g --topic t --to earliest")
    fetch = {"ReplicaId": -1, "MaxWaitMs": 500, "MinBytes": 1, "Topics": [{"Topic": "empty", "Partitions": [{"Partition": 0, "FetchOffset": 0, "PartitionMaxBytes": 1000}]}]}
    with Background() as load:
        with prometheus.fault("consumers let fetches wait for 9 s", "FetchSlow"):
            fetch["MaxWaitMs"] = 9000
            for delay_s in range(0, 10, 2):
                load.repeat(lambda: probes.ask(watched, "Fetch", 4, fetch, WAIT_S), delay_s=delay_s)
        with prometheus.advice("a lower `fetch.max.wait.ms`", "FetchSlow"):
            fetch["MaxWaitMs"] = 500
    with Background() as load:
        with prometheus.fault("a consumer restarts five times a second", "GroupRebalances"):
            load.repeat(lambda: join(watched, None), 0.2)
        with prometheus.advice("`group.instance.id`", "GroupRebalances"):
            load.close()
            load.repeat(lambda: join(watched, "static"), 0.2)
    sender = producer(watched.kafka)
    with Background() as load:
        with prometheus.fault("a group has no member while 100,000 records arrive", "GroupFallsBehind"):
            send(sender, "t", 100_000)
            load.repeat(lambda: send(sender, "t"))
        with prometheus.advice("add a member", "GroupFallsBehind"):
            member = load.enter_context(contextlib.closing(consumer(watched.kafka, **{"group.id": "g", "enable.auto.commit": True})))
            member.subscribe(["t"])
            load.repeat(lambda: member.consume(50_000, 0.5))


@pytest.mark.node(["log.retention.check.interval.ms=200"])
def test_share_groups(prometheus: Prometheus, watched: Node) -> None:
    groups = {"idle": "", "dead": "--tries 2 --dead-letter-topic dlq.dead", "full": "--per-key 1 --backoff 10m --set chronos.share.parked.max=3"}
    for group, options in groups.items():
        ctl(watched, f"topic create {group}", f"group setup {group} --topic {group} {options}")
    sender = producer(watched.kafka)
    with prometheus.fault("a share group has no worker", "ShareGroupStalls", "RetentionHeldBack"):
        ctl(watched, "topic alter idle -c retention.ms=1")
        send(sender, "idle")
    with prometheus.advice("start a worker", "ShareGroupStalls", "RetentionHeldBack"):
        ctl(watched, "work idle -g idle --count 1 -- true")
    with prometheus.fault("the dead-letter topic is not enabled", "DeadLettersWait"):
        ctl(watched, "topic alter dlq.dead -c errors.deadletterqueue.group.enable=false", "produce dead -v v", "work dead -g dead --count 2 -- false")
    with prometheus.advice("enable the topic", "DeadLettersWait"):
        ctl(watched, "topic alter dlq.dead -c errors.deadletterqueue.group.enable=true")
    command = [chronosctl(), "--bootstrap", watched.kafka, "--admin", watched.grpc, "work", "full", "-g", "full", "--", "false"]
    Process("worker", command, watched.log_path.with_name("worker.log")).start()
    with prometheus.fault("records wait behind a failing one with their key", "ShareGroupFull"):
        send(sender, "full", 10)
    with prometheus.advice("raise `chronos.share.parked.max`", "ShareGroupFull"):
        ctl(watched, "group setup full --set chronos.share.parked.max=100")
    with prometheus.fault("`topic trim` removes a parked record before its next try", "ShareGroupLosesRecords"):
        ctl(watched, "topic trim full -p 0 --before 10", "group retry full full 0:0")
