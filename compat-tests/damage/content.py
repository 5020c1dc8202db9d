"""Writes the same records, cancels, transactions, offsets and acknowledgements to many topics, and finds out which topics do not show them."""

from __future__ import annotations

from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import OFFSET_BEGINNING, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from harness.clients import QUIET, consumer, producer
from harness.cluster import Cluster
from harness.node import Node
from harness.waiting import now_ms, wait_until
from pulling import stored_job
from share_groups import stored_queue
from share_groups.worker import ACCEPT, Worker

WAIT_S = 60
SETTINGS = [
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
    "group.initial.rebalance.delay.ms=0",
    "log.cleaner.backoff.ms=500",
    "dedup.index.interval.ms=1000",
]
# Records of this size make a sector lie within a segment.
PADDING = " " + "x" * 200
ROLL_MS = 1000
# The offset of the record "cancelled-by-id".
CANCELLED_ID = 6
GROUP, OFFSET = "reader", 3
# Topics whose names begin with this are compacted. They ignore message ids, since compaction would wait until these have expired.
COMPACTED = "compacted"
COMPACTION = {"cleanup.policy": "compact,delete", "min.cleanable.dirty.ratio": "0.01", "chronos.dedup.window.ms": "0"}


class Content:
    """The topics of one cluster, and what each of them must show."""

    def __init__(self, cluster: Cluster, topics: list[str]) -> None:
        self.cluster, self.topics = cluster, topics
        self.admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **QUIET})
        self.visible: list[str] = []
        self.held: set[str] = set()
        self.worker = Worker(cluster, topics[0], "workers")

    def send(self, sender: Producer, value: str, headers: dict[str, str], key: str = "") -> None:
        """Sends a batch with one record to each topic, and waits for the acks. Only topics with message ids get a record again."""
        errors: list[str] = []
        # Only the append times say when this record has taken its id.
        timestamp = now_ms() - 60_000 * (value == "old-1")
        for topic in [topic for topic in self.topics if value not in self.visible or not topic.startswith(COMPACTED)]:
            sender.produce(topic, value + PADDING, key or value, partition=0, timestamp=timestamp, headers=headers, on_delivery=lambda error, sent: error and errors.append(f"{sent.topic()}: {error}"))
        assert sender.flush(WAIT_S) == 0 and not errors, f"{value} is not acked: {errors}"

    def append(self, sender: Producer, *values: str) -> None:
        """Appends records with message ids."""
        for value in values:
            self.send(sender, value, {"chronos-message-id": value})
            self.visible += [] if value in self.visible else [value]

    def hold(self, sender: Producer, *keys: str) -> None:
        """Holds records with schedule keys."""
        for key in keys:
            self.send(sender, key, {"chronos-deliver-after": "24h", "chronos-schedule-key": key})
            self.held.add(key)

    def cancel(self, sender: Producer, *keys: str) -> None:
        """Cancels records by their keys."""
        for key in keys:
            self.send(sender, "cancel", {"chronos-cancel": "key", "chronos-schedule-key": key})
            self.held.remove(key)

    def transact(self, name: str) -> None:
        """Aborts a transaction, and commits one."""
        sender = producer(self.cluster.bootstrap, **{"transactional.id": "writer"})
        sender.init_transactions(WAIT_S)
        for value, end in (f"aborted-{name}", sender.abort_transaction), (f"committed-{name}", sender.commit_transaction):
            sender.begin_transaction()
            self.send(sender, value, {})
            end(WAIT_S)
        self.visible.append(f"committed-{name}")

    def write_old(self, replicas: list[int]) -> None:
        """Creates the topics and a work queue, fills a segment that ends with a HOLD, and begins the next one."""
        compacted = [topic for topic in self.topics if topic.startswith(COMPACTED)]
        for created in self.admin.create_topics([NewTopic(topic, 1, replica_assignment=[replicas], config=COMPACTION if topic in compacted else {}) for topic in self.topics]).values():
            created.result(WAIT_S)
        sender = producer(self.cluster.bootstrap)
        self.send(sender, "deleted", {}, "old-0")
        self.append(sender, "old-0", "old-1", "old-2")
        self.hold(sender, "kept-old", "cancelled-early", "cancelled-by-id", "cancelled-old")
        self.set_roll(AlterConfigOpType.SET)
        roll_at = now_ms() + ROLL_MS
        stored_queue.write(self.cluster)
        stored_job.write(self.cluster.nodes[0])
        wait_until("the segments are old enough", lambda: now_ms() > roll_at)
        self.append(sender, "rolled")
        self.set_roll(AlterConfigOpType.DELETE)
        self.cancel(sender, "cancelled-early")
        self.transact("old")
        reader = consumer(self.cluster.bootstrap, **{"group.id": GROUP})
        offsets = [TopicPartition(topic, 0, OFFSET) for topic in self.topics]
        assert not any(committed.error for committed in reader.commit(offsets=offsets, asynchronous=False))
        reader.close()
        states = [node.partition_dir(topic) / "meta/compaction.json" for node in self.cluster.nodes for topic in compacted]
        wait_until("the old segments are compacted", lambda: all(state.exists() for state in states), WAIT_S, 0.1)
        for deleted in self.admin.delete_records([TopicPartition(topic, 0, 1) for topic in self.topics]).values():
            deleted.result(WAIT_S)
        self.worker.configure(auto_offset_reset="earliest").join()
        for offset in range(1, OFFSET):
            assert list(self.worker.take(1)) == [offset]
            self.worker.acknowledge({offset: ACCEPT})
        self.worker.disconnect()

    def set_roll(self, operation: AlterConfigOpType) -> None:
        """Sets or resets a short `segment.ms`."""
        entry = ConfigEntry("segment.ms", str(ROLL_MS) if operation == AlterConfigOpType.SET else None, incremental_operation=operation)
        resources = [ConfigResource("topic", topic, incremental_configs=[entry]) for topic in self.topics]
        for altered in self.admin.incremental_alter_configs(resources).values():
            altered.result(WAIT_S)

    def write_new(self) -> None:
        """Appends records behind the checkpoint."""
        sender = producer(self.cluster.bootstrap)
        self.hold(sender, "kept-new", "cancelled-new")
        self.append(sender, *(f"new-{number}" for number in range(12)))

    def write_after_damage(self) -> None:
        """Relies on the keys, message ids and transactional ids from before the damage."""
        sender = producer(self.cluster.bootstrap)
        self.send(sender, "cancel", {"chronos-cancel": str(CANCELLED_ID)})
        self.held.remove("cancelled-by-id")
        self.cancel(sender, "cancelled-old", "cancelled-new")
        self.append(sender, "old-1", "new-11", "after")
        self.transact("after")

    def deliver_held(self, node: Node) -> None:
        """Lets all held records be delivered."""
        for topic, listed in self.list_held(node).items():
            for _, schedule_id in listed:
                done = node.ctl("schedule", "fire", "-t", topic, str(schedule_id))
                assert done.returncode == 0, f"{topic}: {done.stderr}"
        self.visible += self.held
        self.held = set()

    def list_held(self, node: Node) -> dict[str, list[tuple[str, int]]]:
        """Returns the name and the schedule id of each held record, by topic."""
        with ThreadPoolExecutor(4) as pool:
            listed = pool.map(lambda topic: node.rows("schedule", "list", "-t", topic), self.topics)
        return {topic: sorted((row["value"].split()[0], row["schedule_id"]) for row in rows) for topic, rows in zip(self.topics, listed, strict=True)}

    def wrong(self, node: Node) -> dict[str, str]:
        """Returns what is wrong with each topic that does not show each effect once."""
        found = {topic: f"held are {held}" for topic, held in self.list_held(node).items() if [name for name, _ in held] != sorted(self.held)}
        reader = consumer(self.cluster.bootstrap, **{"group.id": GROUP})
        for committed in reader.committed([TopicPartition(topic, 0) for topic in self.topics], WAIT_S):
            if committed.offset != OFFSET:
                found[committed.topic] = f"the committed offset is {committed.offset}"
        if (progress := self.worker.progress()) is None or progress[0] != OFFSET:
            found[self.worker.name] = f"the share group is at {progress}"
        found |= stored_queue.wrong(node) | stored_job.wrong(node)
        reader.assign([TopicPartition(topic, 0, OFFSET_BEGINNING) for topic in self.topics])
        read: dict[str, Counter[str]] = defaultdict(Counter)
        expected, ended = Counter(self.visible), set[str]()

        def has_read_all() -> bool:
            for message in reader.consume(5_000, 0.1):
                if not message.error():
                    read[message.topic()][message.value().decode().removesuffix(PADDING)] += 1
                    ended.discard(message.topic())
                elif message.error().code() == KafkaError._PARTITION_EOF and read[message.topic()] >= expected:
                    ended.add(message.topic())
            return len(ended) == len(self.topics)

        try:
            wait_until("all topics are read", has_read_all, WAIT_S)
        except TimeoutError:
            found |= dict.fromkeys(set(self.topics) - ended, "its end is not reached")
        reader.close()
        return found | {topic: f"lacks {list(expected - read[topic])}, and also has {list(read[topic] - expected)}" for topic in self.topics if read[topic] != expected}
