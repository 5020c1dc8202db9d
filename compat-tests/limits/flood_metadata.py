"""Exceeds the limits of the metadata. Each user has only the ACLs that its requests need."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from harness.grpc_client import API, OK, encode, frame
from limits.flood_trial import FILES, KIB, MIB, Row, Trial

CREATE_REPLAY_JOB, CREATE_FORWARD_JOB = API + "ReplayService/CreateReplayJob", API + "ForwardService/CreateForwardJob"
# Kafka's numbers of the resources that have settings.
TOPIC, BROKER, SUBSCRIPTION, GROUP = 2, 4, 16, 32
CONCURRENT_CALLS = 50


def create_all(row: Row, path: str, messages: Iterable[bytes], limit: str) -> int:
    """Makes calls, many at the same time, and checks each refusal. Returns how many have succeeded."""
    channel, remaining, created = row.grpc(), list(messages), 0
    # Without a login, each call is refused in the same way.
    remaining = remaining if row.user else remaining[:CONCURRENT_CALLS]
    for first in range(0, len(remaining), CONCURRENT_CALLS):
        row.start_clock()
        for call in [channel.start(path, frame(message)) for message in remaining[first : first + CONCURRENT_CALLS]]:
            channel.wait(lambda: call.outcome)
            if call.outcome == OK:
                created += 1
            else:
                row.refused(call.outcome, limit)
    return created


def partitions(trial: Trial) -> None:
    """Creates topics until their partitions take half of the files."""
    limit, each = FILES // 2, 32
    for user in (None, "creator"):
        with trial.row(f"{limit} partitions", user) as row:
            topics = (encode(1, f"new-{number}") + encode(2, each) for number in range(10 * limit // each))
            created = create_all(row, API + "TopicService/CreateTopic", topics, f"half of the {FILES} files")
            assert created * each <= limit, f"{created * each} partitions were created"


def change(kind: int, name: str, key: str, value: str) -> dict[str, Any]:
    """Returns the part of IncrementalAlterConfigs that sets a setting."""
    return {"ResourceType": kind, "ResourceName": name, "Configs": [{"Name": key, "ConfigOperation": 0, "Value": value}]}


def settings(trial: Trial) -> None:
    """Stores large settings, and the settings of many groups and subscriptions."""
    resources = [(TOPIC, "app"), (BROKER, ""), (GROUP, "app"), (SUBSCRIPTION, "app")]
    configs = [{"Name": f"setting{number}", "ConfigOperation": 0, "Value": "x" * 16 * KIB} for number in range(40)]
    for user in (None, "tuner"):
        with trial.row("64 KiB of settings of a topic, broker, group or subscription", user) as row:
            for kind, name in resources:
                request = {"Resources": [{"ResourceType": kind, "ResourceName": name, "Configs": configs}]}
                row.refused(row.ask("IncrementalAlterConfigs", 1, request), f"may have {64 * KIB} bytes")
    name_bytes, per_request = 16 * KIB, 256
    for noun, kind, key in (("groups", GROUP, "consumer.session.timeout.ms"), ("subscriptions", SUBSCRIPTION, "interval.ms")):
        for user in (None, "tuner"):
            with trial.row(f"4 MiB of settings of all {noun}", user) as row:
                # Each request has 4 MiB of names.
                for request in range(10):
                    changes = [change(kind, f"app-{request}-{number}-".ljust(name_bytes, "x"), key, "50000") for number in range(per_request)]
                    response = row.ask("IncrementalAlterConfigs", 1, {"Resources": changes})
                    if request:
                        row.refused(response, f"all {noun} may have {4 * MIB} bytes")
                        assert "'ErrorCode': 0" not in response


def replay_job(job_id: str, topic: str = "app", headers: Iterable[tuple[str, bytes]] = ()) -> bytes:
    """Returns a request for a job that appends a topic to itself."""
    set_headers = b"".join(encode(10, encode(1, name) + encode(2, value)) for name, value in headers)
    return encode(1, job_id) + encode(2, topic) + encode(6, topic) + set_headers


def replay_jobs(trial: Trial) -> None:
    """Creates large replay jobs, and many of them."""
    trial.fill("app-small", 10_000, b"x")
    large = [replay_job("large", "app-small", [("note", bytes(160 * KIB))]), replay_job("large") + encode(5, encode(1, bytes(160 * KIB)))]
    for name, requests, limit in (
        ("16 KiB of filter and headers of a replay job", large, f"may have {16 * KIB} bytes"),
        ("100 headers of a replay job", [replay_job("many", headers=[(f"h{number}", b"") for number in range(1_000)])], "at most 100 headers"),
    ):
        for user in (None, "app"):
            with trial.row(name, user) as row:
                assert create_all(row, CREATE_REPLAY_JOB, requests, limit) == 0
    with trial.row("a replay job that adds 16,000 bytes to each of 10,000 records", "app") as row:
        channel, before = row.grpc(), trial.peak()
        assert channel.call(CREATE_REPLAY_JOB, replay_job("headers", "app-small", [("note", bytes(16_000))])).outcome == OK
        watch = channel.call(API + "ReplayService/WatchReplayJob", encode(1, "headers"))
        assert encode(9, 10_000) in watch.response, f"the job has not copied all records: {watch.outcome}"
        assert trial.peak() - before < 16_000 * 10_000, "the node has held all records at the same time"
    # The job above counts for both limits.
    for name, limit, owner, existing, refusal in (("of a user", 250, "app", 1, "has 250 replay jobs"), ("in all", 1_000, "jobs", 250, "there are 1000 jobs")):
        for user in (None, owner):
            with trial.row(f"{limit:,} replay jobs {name}", user) as row:
                created = create_all(row, CREATE_REPLAY_JOB, (replay_job(f"{user}-{number}") for number in range(10 * limit)), refusal)
                assert existing + created <= limit, f"there are {existing + created} jobs"


def forward_jobs(trial: Trial) -> None:
    """Creates large forward jobs, and many of them. They wait for an external worker, so the node starts no process."""

    def job(job_id: str, options: bytes = b"") -> bytes:
        return encode(1, job_id) + encode(2, encode(2, trial.node.kafka) + encode(3, "copy-") + encode(8, 1) + (options or encode(1, "app")))

    topics = b"".join(encode(1, f"app-{number}") for number in range(1_000))
    client_settings = encode(1, "app") + b"".join(encode(6, encode(1, f"setting{number}") + encode(2, "x")) for number in range(1_000))
    for name, requests, allowed, limit in (
        ("100 topics of a forward job", [job("topics", topics)], 0, "1 to 100 topics"),
        ("100 client settings of a forward job", [job("settings", client_settings)], 0, "more than 100 settings"),
        ("100 forward jobs", [job(f"job-{number}") for number in range(1_000)], 100, "there are 100 forward jobs"),
    ):
        for user in (None, "jobs"):
            with trial.row(name, user) as row:
                created = create_all(row, CREATE_FORWARD_JOB, requests, limit)
                assert created <= allowed, f"{created} jobs were created"
