"""Topics that are deleted and created again, and settings that change while records are written."""

from __future__ import annotations

import time
from collections.abc import Callable

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from harness.clients import admin
from harness.loads import TIMEOUT_S

from ..load import SHORT_SEGMENTS, Load, show


def until_done(bootstrap: str, request: Callable[[AdminClient], object], *done: str) -> None:
    """Repeats a request until it succeeds, or fails with an error that shows that an earlier attempt has."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            # After all nodes were down, an admin client of librdkafka can wait for the controller for good.
            request(admin(bootstrap))
            return
        except KafkaException as error:
            if error.args[0].name() in done:
                return
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


class CreatedAgain(Load):
    """A new topic with the name of a deleted one has none of its records and message ids."""

    # Other faults do not move the partitions of a topic with this name.
    name = "passing"

    def start(self) -> None:
        self.go(self.change)

    def change(self) -> None:
        """Creates the topic, writes to it, reads it and deletes it, again and again."""
        life = 0
        while True:
            life += 1
            new = NewTopic(self.name, 1, 3)
            until_done(self.bootstrap, lambda a: a.create_topics([new], request_timeout=5)[self.name].result(), "TOPIC_ALREADY_EXISTS")
            p = self.producer(**{"topic.metadata.propagation.max.ms": TIMEOUT_S * 1000})
            values = [f"{life} {number}" for number in range(5)]
            for number, value in enumerate(values):
                self.send(p, self.name, value, headers={"chronos-message-id": str(number)})
            self.flush(p)
            self.stop.wait(3)
            if (found := [value for _, _, value in show(self.bootstrap, self.name).records]) != values:
                self.wrong(f"the topic has {found}, not {values}")
            if self.stop.is_set():
                self.topics[self.name] = {}
                return
            until_done(self.bootstrap, lambda a: a.delete_topics([self.name], request_timeout=5)[self.name].result(), "UNKNOWN_TOPIC_OR_PART")
            # A node that is cut off or paused still has the deleted topic. A client could write to it there.
            self.stop.wait(3)


class ChangingSettings(Load):
    """Message ids are switched on and off in a topic with short retention. The comparison of the disks finds a replica that has not followed."""

    name = "settings"

    def start(self) -> None:
        self.create(self.name, {**SHORT_SEGMENTS, "retention.ms": "2000"})
        p = self.producer()
        self.go(self.repeat, p, lambda: self.send(p, self.name, "x" * 2_000, headers={"chronos-message-id": str(self.rng.random())}), 0.05)
        self.go(self.change)

    def change(self) -> None:
        """Changes the window every few seconds."""
        while not self.stop.wait(self.rng.uniform(2, 15)):
            entry = ConfigEntry("chronos.dedup.window.ms", self.rng.choice(["0", "3000", "3600000"]), incremental_operation=AlterConfigOpType.SET)
            resource = ConfigResource(ConfigResource.Type.TOPIC, self.name, incremental_configs=[entry])
            until_done(self.bootstrap, lambda a: a.incremental_alter_configs([resource], request_timeout=5)[resource].result())
