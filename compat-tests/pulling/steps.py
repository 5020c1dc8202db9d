"""An Apache Kafka that can be killed, and a pull job whose records go back to it."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections import Counter
from pathlib import Path
from typing import Any, Self

from confluent_kafka.admin import ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion

from backups.steps import ctl
from harness.addresses import free_port
from harness.clients import admin, answers, create_topic, producer, read_all
from harness.environment import chronosctl
from harness.kafka_peer import launch
from harness.needs import need_kafka
from harness.node import Node
from harness.waiting import WAIT_S, wait_until

OWN_WORKER = ("--reset", "external-worker")
# A second listener with logins, which end after two seconds.
WITH_LOGINS = (
    "listeners=PLAINTEXT://{plain},CONTROLLER://{controller},SASL_PLAINTEXT://{secured}", "advertised.listeners=PLAINTEXT://{plain},SASL_PLAINTEXT://{secured}",
    "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT", "sasl.enabled.mechanisms=SCRAM-SHA-512",
    "listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;", "connections.max.reauth.ms=2000",
)


def login(password: Path) -> list[str]:
    """Returns the options of a job for that listener."""
    return [f"-c{setting}" for setting in ("security.protocol=SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-512", "sasl.username=shop", f"sasl.password=file:{password}")]


class Kafka:
    """One broker. Its second listener, if the settings have one, is at `{secured}`."""

    def __init__(self, folder: Path, *settings: str) -> None:
        need_kafka()
        self.folder = folder / "kafka"
        self.port = free_port(3)
        self.address, self.controller, self.secured = (f"127.0.0.1:{self.port + more}" for more in range(3))
        self.folder.mkdir(parents=True)
        own = [setting.format(plain=self.address, controller=self.controller, secured=self.secured) for setting in settings]
        quick = ["num.partitions=1", "broker.session.timeout.ms=6000", "broker.heartbeat.interval.ms=300"]
        self.settings = [*quick, *own]

    def broker(self, node_id: int, *settings: str) -> Kafka:
        """Returns a further broker. All need the same variable CLUSTER_ID."""
        role = "process.roles=broker", f"node.id={node_id}", f"controller.quorum.voters=1@{self.controller}", "listeners=PLAINTEXT://{plain}"
        return Kafka(self.folder / str(node_id), *role, *settings)

    def set_password(self, password: str) -> None:
        """Gives the user of `login` a password."""
        user, client = UserScramCredentialUpsertion("shop", ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096), password.encode()), admin(self.address)
        client.alter_user_scram_credentials([user])["shop"].result(WAIT_S)

    def erase(self) -> None:
        """Kills the broker, and deletes its data."""
        self.kill()
        shutil.rmtree(self.folder / "data")

    def start(self) -> None:
        self.process = launch(self.folder, self.port, self.settings)
        answers(self.address, 3 * WAIT_S)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()


class Job:
    """Creates the inbox NAME.later, and the topic NAME to which its records return."""

    def __init__(self, node: Node, kafka: str, name: str, partitions: int = 1, config: dict[str, str] | None = None) -> None:
        self.node, self.kafka, self.topic, self.inbox, self.partitions = node, kafka, name, f"{name}.later", partitions
        create_topic(kafka, self.inbox, partitions, config)
        create_topic(kafka, name, partitions)
        self.admin = admin(kafka)
        self.words = ["pull", "start", self.inbox, "--from", kafka, "--into", name, "--back"]

    def start(self, *options: str) -> Self:
        ctl(self.node, *self.words, *options)
        return self

    def ctl(self, command: str, *options: str) -> None:
        ctl(self.node, "pull", command, self.inbox, *options)

    def stop(self) -> None:
        worker = wait_until("the job has a worker", lambda: self.status().get("worker_process_id"), WAIT_S, 0.1)
        self.ctl("stop", "--force")
        # A zombie has no program.
        wait_until("the worker has ended", lambda: not os.path.exists(f"/proc/{worker}/exe"), WAIT_S, 0.1)

    def rpc(self, method: str, **fields: object) -> dict[str, Any] | None:
        request = {"jobId": self.inbox, "options": {"inbox": self.inbox, "topic": self.topic, "waitForInbox": True}, **fields}
        return next(iter(self.node.rows("rpc", f"PullService/{method}", json.dumps(request))), None)

    def repeat_from(self, state: dict[str, Any]) -> None:
        """Starts a worker with an earlier state, as if the last one had died before it saved its progress."""
        self.stop()
        self.start("--external-worker")
        wait_until("the state is replaced", lambda: self.rpc("SavePullState", version=(self.rpc("GetPullState") or {}).get("version", 0), value=state["value"]) is not None, WAIT_S)
        self.start("--replace", *OWN_WORKER).caught_up()
        wait_until("records are repeated", lambda: self.status().get("records"), WAIT_S, 0.2)

    def worker(self) -> subprocess.Popen[bytes]:
        """Starts an external worker, and waits for its report."""
        process = subprocess.Popen([chronosctl(), "-b", self.node.kafka, "--admin", self.node.grpc, "pull", "run", "--job", self.inbox])
        wait_until("the worker reports", lambda: self.status().get("worker_process_id") == process.pid, WAIT_S, 0.1)
        return process

    def send(self, records: dict[str | None, Any], **fields: Any) -> None:
        """Produces values with their headers."""
        client, errors = producer(self.kafka, **{"message.max.bytes": 10_000_000, "enable.idempotence": False, "max.in.flight": 1}), set()
        for value, headers in records.items():
            client.produce(self.inbox, value, headers=headers, on_delivery=lambda error, _: errors.add(error), **fields)
        assert not client.flush(WAIT_S) and errors == {None}

    def status(self) -> dict[str, Any]:
        return next(iter(self.node.rows("pull", "status", self.inbox)), {})

    def working_process(self) -> int | None:
        """Returns the worker, if it lives and reports no problem."""
        worker = (status := self.status()).get("worker_process_id")
        return worker if not status.get("problem") and os.path.exists(f"/proc/{worker}/exe") else None

    def waits_for(self, why: str) -> None:
        wait_until(f"the status says: {why}", lambda: why in str(self.status()), WAIT_S, 0.2)

    def caught_up(self) -> None:
        def is_at_end() -> bool:
            ends = [row["end_offset"] for topic in self.described() for row in topic["partitions"]]
            return bool(ends) and [row["next_offset"] for row in self.status().get("partitions", [])] == ends

        wait_until("the job has all records", is_at_end, 2 * WAIT_S, 0.2)

    def described(self) -> list[dict[str, Any]]:
        done = subprocess.run([chronosctl(), "-b", self.kafka, "-o", "json", "topic", "describe", self.inbox], capture_output=True, check=False)
        return [json.loads(line) for line in done.stdout.splitlines()]

    def returned(self) -> list[str]:
        return [record.value().decode() for record in read_all(self.kafka, self.topic, range(self.partitions), WAIT_S).values()]

    def expect(self, *values: str) -> None:
        """Waits until these values have returned. No other may have, and none twice."""
        wait_until(f"{values[-3:]} return", lambda: not Counter(values) - Counter(self.returned()), WAIT_S, 0.2)
        assert self.returned() == list(values)
