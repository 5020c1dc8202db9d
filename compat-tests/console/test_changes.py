"""Edits keep what was not edited, reviews show before and after, and searches miss nothing."""

from __future__ import annotations

import csv
import io
import json
import re

import pytest
from playwright.sync_api import Browser, Page, expect

from console.browser import click, confirm, review, window
from console.test_find import column
from harness.clients import create_topic, producer
from harness.node import Node
from harness.waiting import WAIT_S, wait_until

pytestmark = pytest.mark.slow


def changes(page: Page) -> dict[str, list[str]]:
    """Returns the rows of a review that change, each with its cells for before and after."""
    rows = page.locator(".comparison tr.changed").all()
    return {row.locator("th").inner_text().removesuffix(" changes"): [text.strip() for text in row.locator("td").all_inner_texts()] for row in rows}


def test_an_edit_keeps_the_rest_and_a_review_shows_before_and_after(node: Node, browser: Browser) -> None:
    """The schedule has a null value, binary headers, and a key that is not text."""
    create_topic(node.kafka, "t")
    kept = [("chronos-repeat-until", (4_000_000_000_000).to_bytes(8)), ("__value_schema_id", b"\x01\xc8\0"), ("a=b", None), ("tag", b"x"), ("tag", b"y")]
    client = producer(node.kafka)
    client.produce("t", None, b"\xfe\r", headers=[*kept, ("chronos-schedule-key", b"a"), ("chronos-repeat", b"@every 1s")])
    assert not client.flush(WAIT_S)

    def schedule() -> dict:
        return node.rows("schedule", "get", "-t", "t", "-s", "a")[0]

    def stored(page: Page) -> dict:
        record = page.request.get(page.get_by_role("link", name="Download all as JSON").get_attribute("href") or "").json()
        return {**record, "headers": None, "headers_base64": record["headers_base64"][: len(kept)]}

    wait_until("a delivery", lambda: schedule()["delivered"], WAIT_S, 0.3)
    node.rows("schedule", "pause", "-t", "t", "-s", "a")
    with window(browser, node.http) as page:
        page.goto("schedule?topic=t&schedule-key=a")
        before, delivered = stored(page), schedule()["delivered"]
        expect(page.locator("#missed strong")).to_have_text(re.compile(r"^\d+$"))
        click(page, "Edit")
        assert review(page, repeat="@yearly").startswith("# no command")
        expect(page.get_by_role("heading")).to_have_text("Edit a schedule")
        assert changes(page) == {"Repeats": ["@every 1s", "@yearly"]}
        assert confirm(page) == "The schedule is stored."
        assert (stored(page), schedule()["delivered"], schedule()["rule"]) == (before, delivered, "@yearly")

        page.goto("produce?topic=t")
        review(page, value="once", at="+1h", schedule_key="a")
        expect(page.locator(".summary")).to_contain_text("It ends the schedule a.")
        assert changes(page)["Value"] == ["null", "once"]
        node.rows("schedule", "upsert", "-t", "t", "-s", "a", "--repeat", "@daily", "-v", "newer")
        click(page, "End the schedule")
        expect(page.get_by_role("alert")).to_contain_text("another record since the review")
        assert schedule()["rule"] == "@daily"


def test_searches_cover_all_topics_and_records_are_postponed(node: Node, browser: Browser) -> None:
    """The matches of the schedules fill more than a page."""
    client, value = producer(node.kafka), json.dumps({"id": 42, "name": "Zoë Müller"}, separators=(",", ":"))
    for topic in "a", "b":
        create_topic(node.kafka, topic)
        for number in range(40):
            client.produce(topic, "v", headers={"chronos-repeat": "@yearly", "chronos-schedule-key": f"{'other' if number < 10 else 'Bill'}-{number}"})
        for hours in 2, 3:
            client.produce(topic, value, "007", headers=[("chronos-deliver-after", f"{hours}h"), ("tag", "red"), ("tag", "blue")])
    assert not client.flush(WAIT_S)

    def due() -> list[int]:
        return [row["due_ms"] for row in node.rows("schedule", "list", "-t", "b", "--header", "tag=red")]

    with window(browser, node.http) as page:
        page.goto("schedules?name=bill")
        expect(page.locator("#schedules tbody tr")).to_have_count(50)
        click(page, "Next page")
        assert column(page, "schedules", 2) == [f"Bill-{number}" for number in range(30, 40)]
        page.goto("schedules?name=bill&found=a:0:QmlsbC0xMA&resume=b:0:QmlsbC0zOA/")
        assert column(page, "schedules", 2) == ["Bill-10", "Bill-39"]
        page.goto("held?header=tag%3Dred")
        page.get_by_label("Contains").fill('"id": 42, "name": "Zoë')
        click(page, "Show")
        expect(page.locator("#records h2")).to_have_text("4 matching records in all topics")
        assert column(page, "records", 5) == ['{"id":42,"name":"Zoë Müller"}'] * 4
        click(page, "b")
        before = due()
        click(page, "Reschedule all")
        assert confirm(page, by="1h") == "Rescheduled 2 records."
        assert due() == [at + 3_600_000 for at in before]
        table = page.request.get("export?topic=b&of=held&as=csv&key=007").text()
        assert [row["key"] for row in csv.DictReader(io.StringIO(table))] == ["'007"] * 2
