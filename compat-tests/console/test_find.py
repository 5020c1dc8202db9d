"""Support finds records by their content, reads them, and changes only those that were shown."""

from __future__ import annotations

import base64
import csv
import io
import json
import random
import time
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from console.browser import click, confirm, review, window
from console.servers import JSON, PROTOBUF, nginx, reminder, schema_registry
from console.test_safety import PASSWORD, log_in, status
from harness.addresses import free_port
from harness.clients import create_topic, producer, send_all
from harness.cluster import Cluster
from harness.node import Node
from harness.waiting import WAIT_S, now_ms, wait_until

LATER = {"chronos-deliver-after": "2h"}
VALUE = "value", "value_base64"

pytestmark = pytest.mark.slow


def value_bytes(line: dict[str, str]) -> bytes:
    """Returns the value of an exported record."""
    return base64.b64decode(line["value_base64"]) if "value_base64" in line else line["value"].encode()


def column(page: Page, card: str, number: int) -> list[str]:
    return page.locator(f"#{card} td:nth-child({number})").all_inner_texts()


# A page shows what a search finds within a limited time.
@pytest.mark.alone
@pytest.mark.parametrize("records", [30_000, pytest.param(1_000_000, marks=pytest.mark.long(target="test-cluster"))])
def test_a_reminder_is_found_cancelled_audited_and_held_again(scratch: Path, browser: Browser, monkeypatch: pytest.MonkeyPatch, records: int) -> None:
    """Three nodes with logins are behind nginx, with TLS and a prefix."""
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "admin", "sasl.password": PASSWORD}
    (scratch / "admin").write_text("".join(f"{name}={value}\n" for name, value in login.items()))
    monkeypatch.setenv("CHRONOS_COMMAND_CONFIG", str(scratch / "admin"))
    port, registry_port = free_port(), free_port()
    public = f"https://localhost:{port}/chronos/"
    settings = ["authorizer.class.name=StandardAuthorizer", "bootstrap.user=admin", f"bootstrap.password={PASSWORD}", "cluster.secret=a secret of the test"]
    cluster = Cluster(scratch, [*settings, f"console.public.url={public}", f"schema.registry.url=http://127.0.0.1:{registry_port}"])
    for node in cluster.nodes:
        node.kafka = f"SASL_PLAINTEXT://{node.kafka}"
    with cluster, schema_registry(registry_port) as (_, requests), nginx(scratch / "nginx", port, node.http):
        node.kafka = f"{node.host}:{node.port}"
        wait_until("the topic is created", lambda: not node.ctl("topic", "create", "reminders", "-p", "3", "--replication-factor", "3").returncode, WAIT_S, 0.3)
        sender, rng, first = producer(cluster.bootstrap, **login, **{"queue.buffering.max.messages": 0}), random.Random(1), now_ms() + 86_400_000
        for number in range(records):
            value = reminder(f"c-{number % (records // 3)}", f"reminder {number}")
            sender.produce("reminders", value, f"k-{number % (records // 3)}", partition=rng.randrange(3), headers={"chronos-deliver-at": str(first + rng.randrange(30 * 86_400_000))})
        assert not sender.flush(3 * WAIT_S)
        with window(browser, node.http, base_url=public, ignore_https_errors=True) as page:
            log_in(page, "admin")
            assert [(cookie["secure"], cookie["path"]) for cookie in page.context.cookies() if "session" in cookie["name"]] == [(True, "/chronos")]
            page.goto("held?topic=reminders")
            page.get_by_label("JSON field").fill("customer.id=c-42")
            began = time.monotonic()
            click(page, "Show")
            expect(page.locator("#records h2")).to_have_text("3 matching records in reminders")
            print(f"three of {records} records are found in {time.monotonic() - began:.1f} s")
            found, box, mark = column(page, "records", 4), page.get_by_role("checkbox").nth(1), len(node.log())
            schedule_id = box.input_value().split(":")[1]
            box.check()
            click(page, "Cancel chosen")
            expect(page.locator(".summary")).to_contain_text(found[1])
            assert page.request.get("delete-topic?topic=reminders").ok and not node.log_since(mark, "audit")
            assert confirm(page) == "Cancelled 1 record."
            expect(page.locator("#records h2")).to_have_text("2 matching records in reminders")
            [line] = node.log_since(mark, "audit: changed")
            print(line)
            assert "User:admin" in line and f"schedule_ids: [{schedule_id}]" in line and "console, forwarded for 127.0.0.1" in line
            click(page, "Undo")
            assert confirm(page) == "Held again: 1 record."
            expect(page.locator("#records h2")).to_have_text("3 matching records in reminders")
            assert column(page, "records", 4) == found and page.url.startswith(public)
            page.goto("held?topic=reminders&key=k-42")
            expect(page.locator("#records h2")).to_have_text("3 matching records in reminders")
        assert all("c-42" not in other.log() for other in cluster.nodes) and len(requests) <= 6
        assert [status(node, "topics", Authorization=f"Basic {base64.b64encode(f'admin:{password}'.encode()).decode()}") for password in (PASSWORD, "wrong")] == [200, 401]
        assert len(node.rows("schedule", "list", "-t", "reminders", "--field", "customer.id=c-42")) == 3


def test_three_formats_are_read_searched_and_exported(scratch: Path, browser: Browser, monkeypatch: pytest.MonkeyPatch) -> None:
    """At first, the registry is away."""
    monkeypatch.setenv("CHRONOS_SCHEMA_REGISTRY_URL", f"http://127.0.0.1:{(port := free_port())}")
    values = [reminder("c", "pay"), PROTOBUF + b"\0\x0a\x03pay", JSON + b'{"text":"pay"}', b'{"text":"other"}', b"=pay()"]
    with Node(scratch / "data", scratch / "log") as node, window(browser, node.http) as page:
        create_topic(node.kafka, "t")
        for headers in None, LATER:
            send_all(node.kafka, "t", values, headers=headers)
        for address in "record?partition=0&offset=0", "held?", "held?field=text=pay", "topic?field=text=pay", "cancel?field=text=pay", "export?field=text=pay":
            page.goto(f"{address}&topic=t")
            assert "the schema registry is not available" in page.content() and "No record matches" not in page.content(), address
        assert node.ctl("consume", "t", "--field", "text=pay").returncode == 1
        with schema_registry(port):
            wait_until("the registry is asked again", lambda: not node.ctl("schedule", "list", "-t", "t", "--field", "text=pay").returncode, WAIT_S, 0.5)
            expected = ['{"customer":{"id":"c"},"text":"pay"}', '{"text":"pay"}', '{"text":"pay"}']
            for words in ("consume",), ("schedule", "list", "-t"):
                assert [row["value"] for row in node.rows(*words, "t", "--field", "text=pay")] == expected
        for path, of in ("topic", "stored"), ("held", "held"):
            page.goto(f"{path}?topic=t&order=oldest&field=text=pay")
            assert column(page, "records", 4) == expected
            lines, table = (page.request.get(f"export?topic=t&contains=pay&of={of}&as={kind}").text() for kind in ("jsonl", "csv"))
            assert [json.loads(line)["value"] for line in lines.splitlines()] == [*expected, "=pay()"]
            assert [row["value"] for row in csv.DictReader(io.StringIO(table))] == [*expected, "'=pay()"]
        exported = {line["schedule_id"]: line for line in node.rows("schedule", "export", "-t", "t")}
        for line in map(json.loads, lines.splitlines()):
            exact = exported[line["schedule_id"]]
            assert value_bytes(line) == value_bytes(exact) and line | dict.fromkeys(VALUE) == exact | dict.fromkeys(VALUE)


def test_a_cancel_takes_only_the_records_of_its_review(node: Node, browser: Browser) -> None:
    """Meanwhile, 500 records arrive, and an older one is moved into the range."""
    create_topic(node.kafka, "t")
    send_all(node.kafka, "t", [b"older"], headers={"chronos-deliver-after": "9d"})
    send_all(node.kafka, "t", [b"shown"] * 3, headers=LATER)
    with window(browser, node.http) as page:
        assert page.request.get("cancel?topic=t&chosen=rows").status == 400
        page.goto("cancel?topic=t&to=%2B1d")
        send_all(node.kafka, "t", [b"newer"] * 500, headers=LATER)
        assert not node.ctl("schedule", "reschedule", "-t", "t", "0", "+1h").returncode
        assert confirm(page) == "Cancelled 3 records."
        assert [row["value"] for row in node.rows("schedule", "list", "-t", "t", "-n", "999")] == ["older"] + ["newer"] * 500
        page.goto("held?topic=t&contains=newer")
        expect(page.locator("#records h2")).to_have_text("Some matching records in t")
        click(page, "Next page")
        assert column(page, "records", 1) == [f"0:{number}" for number in range(54, 104)]
        click(page, "Undo cancels")
        assert confirm(page) == "Held again: 3 records."
        page.go_back()
        expect(page.get_by_role("heading")).to_have_text("Undo cancels")
        page.goto("reset-offsets?group=g&topic=t")
        review(page, place="latest")
        [offset] = send_all(node.kafka, "t", [b"unread"])
        confirm(page)
        assert node.rows("group", "describe", "g")[0]["lag"] > 0, offset


def test_an_edit_edits_and_reviews_show_what_defaults_decide(node: Node, browser: Browser) -> None:
    create_topic(node.kafka, "wide", 6)
    create_topic(node.kafka, "narrow")
    send_all(node.kafka, "narrow", [b"once"] * 9, headers=LATER)
    node.ctl("produce", "wide", "-k", "cust-42", "-v", "v")
    node.ctl("produce", "wide", "-s", "billing", "-v", "v", "--repeat", "@yearly")
    with window(browser, node.http) as page:
        page.goto("schedules?name=BILL&sort=Next")
        expect(page.locator("#schedules h2")).to_have_text("Schedules in wide")
        click(page, "billing")
        click(page, "Edit")
        confirm(page, value="edited")
        click(page, "Cancel")
        confirm(page)
        click(page, "Undo")
        confirm(page)
        assert [row["value"] for row in node.rows("schedule", "list", "-t", "wide")] == ["edited"]
        copy = "produce?source=record&topic=wide&partition=4&offset=0"
        for address, fields, text in (
            (copy, {}, "to partition 4 of wide"),
            (copy, {}, "into partition 2, and librdkafka into partition 4"),
            (copy, {"key": "21"}, "to partition 0 of wide"),
            ("replay?topic=narrow&into=wide", {}, "choose for its key"),
            ("change-setting?topic=wide&name=retention.ms", {"value": "8d"}, "to 691200000"),
            ("change-setting?topic=wide&name=retention.ms", {}, "stays the same"),
            ("change-setting?topic=wide&name=chronos.schedule.enable", {"value": "false"}, "is delivered at once"),
            ("change-setting?topic=wide&name=min.insync.replicas", {"value": 3}, "has fewer replicas"),
        ):
            page.goto(address)
            review(page, **fields)
            assert text in page.locator(".summary").inner_text()


def test_the_group_that_is_behind_comes_first(node: Node, browser: Browser) -> None:
    create_topic(node.kafka, "t")
    send_all(node.kafka, "t", [b"job"] * 60)
    for number in range(52):
        assert not node.ctl("group", "seek", f"Billing-{number:02}", "-t", "t", "--to", str(60 - number)).returncode
    node.ctl("group", "setup", "workers", "--from", "earliest", "--tries", "2", "--backoff", "0s", "--dead-letter-topic", "dlq.t")
    node.ctl("work", "t", "-g", "workers", "--count", "120", "--", "false")
    with window(browser, node.http) as page:
        expect(page.locator("#letters tbody")).to_have_text("dlq.t60")
        page.goto("groups?group=bill")
        assert column(page, "groups", 1)[:2] == ["Billing-51", "Billing-50"]
        click(page, "Group")
        click(page, "Next page")
        assert column(page, "groups", 1) == ["Billing-50", "Billing-51"]
        page.goto("topics?name=Q.&sort=-Size")
        assert column(page, "topics", 1) == ["dlq.t"]
        page.goto("group?group=workers")
        click(page, "Redrive all")
        assert confirm(page) == "Redriven: 60 records."
        page.goto("group-records?group=workers&topic=t&partition=0")
        assert column(page, "records", 4) == ["job"] * 50
        page.goto("")
        assert column(page, "behind", 1)[:2] == ["workers", "Billing-51"] and not column(page, "letters", 1)


def test_no_action_takes_a_record_that_has_changed_since_its_review(node: Node, browser: Browser) -> None:
    """Each action meets each change that makes its record another one."""
    create_topic(node.kafka, "t")

    def replace() -> int:
        return send_all(node.kafka, "t", [b"v"], headers={**LATER, "chronos-schedule-key": "k"})[0]

    def postpone() -> None:
        assert not node.ctl("schedule", "reschedule", "-t", "t", str(reviewed), "+9d").returncode

    cases = {"cancel?": [replace], "cancel-schedule?schedule-key=k&": [replace], "deliver?": [replace, postpone], "move?at=%2B5h&": [replace, postpone]}
    with window(browser, node.http) as page:
        for action, change in ((action, change) for action, changes in cases.items() for change in changes):
            reviewed = replace()
            page.goto(f"{action}topic=t")
            review(page)
            change()
            [before] = node.rows("schedule", "list", "-t", "t")
            form = page.locator("form.action")
            fields = form.evaluate("form => Object.fromEntries(new FormData(form))")
            response = page.request.post(form.evaluate("form => form.action"), form={**fields, "step": "confirm"}, headers={"Origin": f"http://{node.http}"})
            assert response.status in (400, 404, 409), (action, change, response.text())
            assert [row["due_ms"] for row in node.rows("schedule", "list", "-t", "t")] == [before["due_ms"]], (action, change)
