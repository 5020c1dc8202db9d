"""Reads the log as an operator does after an incident: who led when, and why. With `--capture=no`, the tests print the lines."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest
from confluent_kafka.admin import NewTopic

from harness.clients import admin, create_topic, send_all
from harness.cluster import Cluster
from harness.node import Node
from harness.waiting import wait_until

WAIT_S = 120
MEMBER = """
import os
from confluent_kafka import Consumer
member = Consumer({config})
member.subscribe(["orders"])
while not member.assignment():
    member.poll(0.1)
{end}
"""


def wait_for_line(node: Node, pattern: str, mark: int = 0) -> str:
    return wait_until(f"a line with {pattern}", lambda: node.log_since(mark, pattern), WAIT_S, 0.1)[0]


def partitions_of(node: Node, mark: int, pattern: str) -> int:
    """Sums up the partitions of the lines that match."""
    return sum(int(re.findall(r" count=(\d+)", line)[0]) for line in node.log_since(mark, f"change_log: {pattern}"))


@pytest.mark.slow
@pytest.mark.parametrize("count", [3, pytest.param(3000, marks=[pytest.mark.long(target="test-cluster"), pytest.mark.alone])])
def test_a_leader_that_is_killed_and_returns_has_a_few_lines(cluster: Cluster, count: int) -> None:
    controller = cluster.controller()
    lost, other = cluster.others(controller)
    replicas = [[lost.number, other.number, controller.number]] * count
    client = admin(cluster.bootstrap)
    client.create_topics([NewTopic("orders", count, replica_assignment=replicas)], request_timeout=WAIT_S)["orders"].result(WAIT_S)
    assert send_all(cluster.bootstrap, "orders", ["first"], count - 1, WAIT_S) == [0]
    cluster.in_sync()
    marks = {node: len(node.log()) for node in cluster.nodes}
    lost.kill()
    why = f'why="node {lost.number} is lost: it (refuses connections|does not respond)" count={count} partitions="orders-0 \\(epoch \\d+\\), orders-1'
    wait_for_line(controller, f"leader changed from={lost.number} to={other.number} {why}", marks[controller])
    wait_for_line(controller, f"replica left the ISR node={lost.number} {why}", marks[controller])
    wait_for_line(other, f"this node leads count={count} ", marks[other])
    cluster.start_all()
    wait_for_line(controller, f"a node is ready, and can lead node={lost.number}", marks[controller])
    joined = f'replica joined the ISR node={lost.number} why="it has caught up'
    returned = f'leader changed from={other.number} to={lost.number} why="balancing'
    for pattern in joined, returned:
        wait_until(pattern, lambda pattern=pattern: partitions_of(controller, marks[controller], pattern) == count, WAIT_S, 0.2)
    for node, mark in marks.items():
        lines = node.log()[mark:].splitlines()
        print(f"== node {node.number}", *lines, sep="\n")
        assert len(lines) < 150


def test_each_node_logs_why_the_controller_has_changed(cluster: Cluster) -> None:
    for end, why in (Node.stop, "the last one has handed over"), (Node.kill, "the voters have lost contact"):
        old = cluster.controller()
        marks = {node: len(node.log()) for node in cluster.others(old)}
        end(old)
        for node, mark in marks.items():
            print(wait_for_line(node, rf'controller changed from={old.number} to=\d term=\d+ why="{why}', mark))
        cluster.start_all()
        wait_for_line(old, 'controller changed to=.* why="this node has started"')


SESSIONS = ["group.min.session.timeout.ms=1000", "group.consumer.min.session.timeout.ms=1000", "group.consumer.session.timeout.ms=3000"]
HEARTBEATS = ["group.consumer.min.heartbeat.interval.ms=100", "group.consumer.heartbeat.interval.ms=100", "group.initial.rebalance.delay.ms=0"]


@pytest.mark.node([*SESSIONS, *HEARTBEATS, "offsets.topic.num.partitions=1"])
@pytest.mark.parametrize("settings", [{"session.timeout.ms": 3000, "heartbeat.interval.ms": 100}, {"group.protocol": "consumer"}], ids=["classic", "consumer"])
def test_members_that_join_leave_and_fall_silent_are_logged(node: Node, settings: dict[str, object]) -> None:
    create_topic(node.kafka, "orders")
    # The member is a process of its own, so that it can be killed.
    for group, end, why in ("leaving", "member.close()", "it has asked to leave"), ("silent", "os._exit(0)", "it has sent no heartbeat"):
        config = settings | {"bootstrap.servers": node.kafka, "group.id": group, "client.id": "worker"}
        subprocess.run([sys.executable, "-c", MEMBER.format(config=config, end=end)], check=True, timeout=WAIT_S)
        wait_for_line(node, f'member joined group="{group}" member=".+" client_id="worker" host=')
        wait_for_line(node, f'member removed group="{group}" member=".+" why="{why}')


def test_the_debug_level_follows_a_request_and_a_held_record(node: Node) -> None:
    create_topic(node.kafka, "orders")
    for logger in "kafka_compat", "broker", "storage":
        assert node.ctl("debug", "log-level", f"{logger}=debug").returncode == 0
    assert send_all(node.kafka, "orders", ["soon", "never"], headers={"chronos-deliver-after": "1h"}) == [0, 1]
    for command, schedule_id in ("fire", "0"), ("cancel", "1"):
        assert node.ctl("schedule", command, "-t", "orders", schedule_id).returncode == 0
    [correlation_id] = re.findall(r"correlation_id=(\d+)", wait_for_line(node, "request received api=Produce"))
    wait_for_line(node, f"response sent api=Produce correlation_id={correlation_id} ")
    for change, schedule_id in ("held", 0), ("held", 1), ("rescheduled", 0), ("fired", 0), ("cancelled", 1):
        wait_for_line(node, f'record {change} topic="orders" partition=0 schedule_id={schedule_id} ')
    wait_for_line(node, "committed log=.*orders-0 high_watermark=2")


def test_a_client_that_repeats_its_mistake_is_logged_once_with_a_count(node: Node) -> None:
    create_topic(node.kafka, "orders")
    one_by_one = {"enable.idempotence": False, "batch.num.messages": 1}
    assert set(send_all(node.kafka, "orders", ["v"] * 200, headers={"chronos-deliver-at": "soon"}, **one_by_one)) == {"INVALID_RECORD"}
    assert node.stop() == 0
    written, sums = node.log_since(0, "error_log: records refused"), node.log_since(0, "similar lines were left out .* last=records refused")
    assert len(written) < 10
    assert len(written) + sum(int(re.findall(r"count=(\d+)", line)[0]) for line in sums) == 200
