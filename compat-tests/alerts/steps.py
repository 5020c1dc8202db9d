"""Commands and loads that the faults share."""

import contextlib
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Producer

from damage.cells import flip, segments
from damage.removed_ids import QUICK_RETENTION
from harness.node import Node
from harness.waiting import WAIT_S

# Above the threshold of ChronosDiskNearlyFull. The file system takes only the memory that its files need.
DISK_BYTES = 2 << 30
SETTINGS = [
    QUICK_RETENTION, "auto.create.topics.enable=false", "group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1", "share.coordinator.state.topic.num.partitions=1",
]
VICTIM = "this-value-gets-damaged"


def ctl(node: Node, *commands: str) -> str:
    """Runs commands of chronosctl, expects success, and returns the output of the last one."""
    for command in commands:
        done = node.ctl(*command.split())
        assert not done.returncode, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def send(sender: Producer, topic: str, count: int = 1, value: str = "v", **headers: str) -> None:
    """Produces records with one key, and waits for the responses. `message_id="a{}"` stands for `chronos-message-id` with a0, a1 and so on."""
    for number in range(count):
        sender.produce(topic, value, "key", headers={f"chronos-{name.replace('_', '-')}": text.format(number) for name, text in headers.items()})
    assert not sender.flush(WAIT_S)


def damage(node: Node, topic: str) -> None:
    """Flips a bit of the first record with the value VICTIM."""
    segment = segments(node.partition_dir(topic))[0]
    flip(segment, segment.read_bytes().index(VICTIM.encode()))


def restart(node: Node, *settings: str) -> None:
    """Stops a node, and starts it with further settings."""
    node.stop(WAIT_S)
    node.settings += settings
    node.start()


class Background(contextlib.ExitStack):
    """Loads and faults that last until `close`."""

    def repeat(self, action: Callable[[], object], pause_s: float = 0.5, delay_s: float = 0) -> None:
        """Repeats an action in a thread. `close` raises its exception."""
        stopped = threading.Event()

        def run() -> None:
            stopped.wait(delay_s)
            while not stopped.wait(pause_s):
                action()

        self.callback(self.enter_context(ThreadPoolExecutor(1)).submit(run).result)
        self.callback(stopped.set)
