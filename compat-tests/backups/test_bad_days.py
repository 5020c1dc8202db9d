"""Restores while other things are wrong, too. The unit tests of the crate `backup` have each failed request and each wrong bit."""

from __future__ import annotations

import contextlib
import io
import time
import urllib.request
from pathlib import Path

import pytest

from backups.s3 import S3, Request, writes
from backups.steps import SMALL, back_up, ctl, folder_settings, new_node, offline, restored, values
from backups.test_bucket import FORBIDDEN, RARELY
from backups.test_restores import CLEANING
from harness.clients import create_topic, send_all
from harness.cluster import Cluster
from harness.environment import setting
from harness.waiting import WAIT_S, wait_until
from held_records.test_copies import LATER, held, send

# The library's own retries take up to three seconds.
AWAY_S = setting("CHRONOS_BUCKET_AWAY_SECONDS", 4)


def damage_pack_with(s3: S3, text: bytes) -> None:
    """Lets the bucket store a text in a pack with one wrong bit."""

    def before(request: Request) -> None:
        if writes(request, "packs"):
            body = request["wsgi.input"].read(int(request["CONTENT_LENGTH"]))
            request["wsgi.input"] = io.BytesIO(body.replace(text, bytes([text[0] ^ 1]) + text[1:]))

    s3.before = before


@pytest.mark.slow
def test_three_nodes_return_despite_an_outage_a_damaged_pack_and_an_offline_partition(scratch: Path) -> None:
    with contextlib.closing(S3()) as s3:
        with Cluster(scratch, [*SMALL, *s3.settings, RARELY]) as cluster:
            cluster.formed()
            node, topics = cluster.controller(), ["intact", "damaged", "offline"]
            lost = cluster.others(node)[0]
            for topic in topics:
                send(node, topic, {"first": {}, "held": LATER})
            ctl(node, "cluster", "move", "offline-0", "--to", cluster.nodes.index(lost) + 1, "--fewer-replicas")
            wait_until("one replica is left", lambda: len(cluster.metadata().topics["offline"].partitions[0].replicas) == 1, WAIT_S)
            back_up(node)
            lost.kill()
            damage_pack_with(s3, b"second of damaged")
            for topic in topics[:2]:
                send(node, topic, {f"second of {topic}": {}})
            ctl(node, "schedule", "cancel", "-t", "damaged", "--all")
            ctl(node, "group", "seek", "reader", "-t", "damaged", "--to", "latest")
            wait_until("the partition has no leader", lambda: cluster.metadata().topics["offline"].partitions[0].leader < 0, WAIT_S)
            assert "offline-0 has no leader" in node.ctl("backup", "now").stderr
            # A further round would find the damage, and copy everything again.
            node.kill()
        said = offline(new_node(scratch, s3.settings), "restore", "--dry-run")
        assert "later points are left out" in said and "offline-0" in said and "--allow-partial" in said
        away_until: list[float] = []

        def away(request: Request) -> str | None:
            if "/packs/" in request["PATH_INFO"] and not away_until:
                away_until.append(time.monotonic() + AWAY_S)
            return "503 Slow Down" if away_until and time.monotonic() < away_until[0] else None

        s3.before = away
        print(said := offline(node := new_node(scratch, s3.settings), "restore", "--allow-partial"))
        assert all(text in said for text in ["is unavailable", "offline-0", "partition damaged-0 ends at offset 2", "can return"]) and "intact-0" not in said
        with node:
            assert [values(node, topic) for topic in topics] == [["first", "second of intact"], ["first"], ["first"]]
            assert all(len(held(node, topic)) == 1 for topic in topics)
            # The group is beyond the end of what has returned.
            send(node, "damaged", {"new": {}})
            assert [row["value"] for row in ctl(node, "consume", "damaged", "--from", 3)] == ["new"]


def test_a_bucket_may_be_locked_plain_read_only_or_named_by_variables(scratch: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    checksum = "HTTP_X_AMZ_CHECKSUM_SHA256"

    def locked(request: Request) -> str | None:
        """A bucket with Object Lock needs a checksum."""
        return "400 Bad Request" if request["REQUEST_METHOD"] == "PUT" and checksum not in request else None

    def plain(request: Request) -> str | None:
        """Some servers know neither checksums nor bulk deletes."""
        return "400 Bad Request" if request["REQUEST_METHOD"] == "POST" or checksum in request else None

    with contextlib.closing(S3()) as s3:
        url, endpoint = s3.settings[0], s3.settings[1].split("=")[1]
        with new_node(scratch, [*s3.settings, RARELY, "backup.retention.ms=0"]) as node:
            for value, rule in ("locked", locked), ("plain", plain):
                s3.before = rule
                send(node, "t", {value: {}})
                ctl(node, "backup", "now", "--full")
                [generation] = ctl(node, "backup", "now")[0]["generations"]
        s3.before = lambda _: None
        listed = urllib.request.urlopen(f"{endpoint}/{url.split('/')[2]}?list-type=2", timeout=WAIT_S).read().decode()
        assert listed.count("<Key>") == listed.count(generation) > 0
        assert "accepts writes" in offline(new_node(scratch, s3.settings), "restore", "--dry-run", "--check-write")
        s3.before = lambda request: FORBIDDEN if request["REQUEST_METHOD"] not in ("GET", "HEAD") or "/eu-north-1/" not in request["HTTP_AUTHORIZATION"] else None
        for name, value in {"ACCESS_KEY_ID": "name", "SECRET_ACCESS_KEY": "sesame", "REGION": "eu-north-1", "ALLOW_HTTP": "true", "ENDPOINT_URL_S3": endpoint}.items():
            monkeypatch.setenv(f"AWS_{name}", value)
        node = new_node(scratch, [url, "backup.s3.credentials=environment"])
        offline(node, "restore", "--dry-run")
        offline(node, "restore", "--dry-run", "--check-write", fails="403")
        offline(node, "restore", fails="--restore-number 1")
        offline(node, "restore", "--restore-number", 0, fails="must be from 1")
        monkeypatch.setenv("AWS_ENDPOINT_URL_S3", f"{endpoint}/elsewhere")
        node.settings.append(f"backup.s3.endpoint={endpoint}")
        assert "--restore-number 4" in offline(node, "restore", "--restore-number", 3)
        with node:
            assert values(node, "t") == ["locked", "plain"] and send_all(node.kafka, "t", ["new"])[0] > 3 << 30


def test_the_time_until_deliveries_resume_does_not_count_for_retention(scratch: Path) -> None:
    settings, retention_s = [*folder_settings(scratch), *CLEANING], 4
    with new_node(scratch, settings) as node:
        create_topic(node.kafka, "t", 1, {"retention.ms": str(retention_s * 1000)})
        sent = time.time()
        send(node, "t", {"unread": {}})
        age_s = back_up(node)["point_ms"] / 1000 - sent
    with restored(scratch, settings) as node:
        time.sleep(max(0, sent + age_s + retention_s - time.time()))
        resumed = time.monotonic()
        ctl(node, "cluster", "resume-deliveries")
        wait_until("the record expires", lambda: ctl(node, "topic", "describe", "t")[0]["partitions"][0]["start_offset"], WAIT_S)
        assert time.monotonic() - resumed > retention_s - age_s
