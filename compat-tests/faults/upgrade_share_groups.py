"""The checks of share groups in upgrade.py. Release 0.1.0 has none, so they need `finish-upgrade`."""

from __future__ import annotations

import json
from collections import defaultdict

from common import KafkaError, create_topic, header, now_ms, read_all, send_all, wait_until
from confluent_kafka import AcknowledgeType, ShareConsumer
from nodes import Cluster, Node
from probes import CHANGE_S, ask
from share_groups import STATE
from share_worker import GROUP, TARGET, TARGET_ENABLE, TOPIC, WAIT_S, Worker, alter_request, backoff

NAME, DEAD_LETTERS = "queue", "dlq.queue"
API_KEYS = {76, 77, 78, 79, 90, 91, 92}
ADVICE = "chronosctl cluster finish-upgrade"
SETUP = ("group", "setup", NAME, "--from", "earliest", "--backoff", "1s", "--jitter", "0", "--tries", "3", "--dead-letter-topic", DEAD_LETTERS)
# The value of a record begins with the answer that it gets.
DELIVERY_COUNTS = {"ACCEPT": [1], "REJECT": [1], "RELEASE": [1, 2, 3]}
HEADERS = {"plain": [], "held": [("chronos-deliver-after", "1s")]}


def write_records(cluster: Cluster) -> None:
    """Writes plain and held records, and waits until all are delivered."""
    create_topic(cluster.bootstrap, NAME)
    for kind, headers in HEADERS.items():
        offsets = send_all(cluster.bootstrap, NAME, [f"{ack} {kind}" for ack in DELIVERY_COUNTS], timeout_s=WAIT_S, headers=headers)
        assert all(isinstance(offset, int) for offset in offsets), f"records for the share group are not acked: {offsets}"
    wait_until("the held records are delivered", lambda: len(read_all(cluster.bootstrap, NAME, seconds=WAIT_S)) == len(HEADERS) * len(DELIVERY_COUNTS), WAIT_S)


def offered_apis(node: Node) -> set[int]:
    """Returns the keys of the APIs of share groups that a node lists."""
    response = wait_until(f"node {node.number} lists its APIs", lambda: ask(node, "ApiVersions", 0, {}), CHANGE_S)
    return API_KEYS & {api["ApiKey"] for api in response["ApiKeys"]}


def expect_refused(cluster: Cluster, node: Node, *, is_new: bool) -> None:
    """Expects that a node refuses share groups and creates nothing for them. A node of the new release must say what to do."""
    assert not offered_apis(node), f"node {node.number} offers share groups"
    joined = ask(node, "ShareGroupHeartbeat", 1, {"GroupId": NAME, "MemberId": "early", "SubscribedTopicNames": [NAME]})
    assert joined is None, f"node {node.number} answers an API that it does not list: {joined}"
    for kind, settings in (GROUP, {"share.auto.offset.reset": "earliest"}), (GROUP, backoff(1000)), (GROUP, {TARGET: DEAD_LETTERS}), (TOPIC, {TARGET_ENABLE: "true"}):
        response = ask(node, "IncrementalAlterConfigs", 1, alter_request(kind, NAME, settings), CHANGE_S)
        result = response and response["Responses"][0]
        is_refused = result and result["ErrorCode"] == KafkaError.INVALID_CONFIG
        assert is_refused and (not is_new or ADVICE in result["ErrorMessage"]), f"node {node.number} answers {settings} with {result}"
    subscribe = ("rpc", "DeliveryService/Subscribe", json.dumps({"groupId": NAME, "topic": NAME}))
    for command in SETUP, subscribe, ("work", NAME, "--group", NAME, "--", "true"):
        done = node.ctl(*command)
        has_advice = is_new or command != subscribe
        assert done.returncode == 1 and (not has_advice or ADVICE in done.stderr), f"{' '.join(command)} on node {node.number} ends with {done.returncode}: {done.stderr}"
    assert not cluster.describes(STATE) and not cluster.describes(DEAD_LETTERS), f"a refused request to node {node.number} has created a topic"


def expect_working(cluster: Cluster) -> None:
    """Expects that librdkafka's share consumer gets the records of `write_records`, with a back-off and dead letters."""
    wait_until("all nodes offer share groups", lambda: all(offered_apis(node) == API_KEYS for node in cluster.nodes), CHANGE_S)
    done = cluster.nodes[0].ctl(*SETUP)
    assert not done.returncode, f"group setup fails: {done.stderr}"
    counts, due = defaultdict(list), {}
    with ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": NAME, "share.acknowledgement.mode": "explicit", "log_level": 3}) as consumer:

        def is_done() -> bool:
            for record in consumer.poll(0.3):
                value, count = record.value().decode(), record.delivery_count()
                # A try repeats if the partition gets a new leader.
                if counts[value][-1:] != [count]:
                    assert now_ms() >= due.get(value, 0), f"try {count} of '{value}' is early"
                    counts[value].append(count)
                    due[value] = now_ms() + 500 * 2**count
                consumer.acknowledge(record, AcknowledgeType[value.split()[0]])
            consumer.commit_sync()
            return bool(counts) and (Worker(cluster, NAME).progress() or (0, -1))[1] == 0

        consumer.subscribe([NAME])
        wait_until("the share group has no lag", is_done, WAIT_S)
    assert counts == {f"{ack} {kind}": expected for ack, expected in DELIVERY_COUNTS.items() for kind in HEADERS}, f"the delivery counts are {counts}"
    letters = read_all(cluster.bootstrap, DEAD_LETTERS, seconds=WAIT_S).values()
    found = sorted((letter.value().decode(), int(header(letter, "__dlq.errors.delivery.count"))) for letter in letters)
    assert found == sorted((value, tries[-1]) for value, tries in counts.items() if not value.startswith("ACCEPT")), f"the dead letters are {found}"
