"""The console in a browser, on three nodes."""

from __future__ import annotations

import os
import re
import subprocess
import time
from pathlib import Path
from urllib.parse import urlencode

import pytest
from confluent_kafka import TopicPartition
from playwright.sync_api import Browser, Page, expect

from console.browser import NARROW, WIDE, click, confirm, drag, review, serious_findings, window
from console.shop import fill
from harness.clients import CONNECT_AT_ONCE, consumer, create_topic, header, producer, send_all
from harness.cluster import Cluster
from harness.commands import records, rows
from harness.environment import binary
from harness.waiting import WAIT_S, now_ms, wait_until

PAGE_BYTES_MAX = 100_000
MARKUP = "\"'></title></textarea><b id=injected>&amp;</b><script>window.injected=1</script><img src=x onerror=window.injected=1>"

pytestmark = pytest.mark.slow


def run_in_bash(cluster: Cluster, command: str) -> None:
    """Runs a command that the console has shown."""
    node = cluster.nodes[0]
    env = {**os.environ, "PATH": f"{Path(binary()).parent}:{os.environ['PATH']}", "CHRONOS_BOOTSTRAP": node.kafka, "CHRONOS_ADMIN": node.grpc}
    done = subprocess.run(["bash", "-o", "pipefail", "-c", command], env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=WAIT_S, check=False)
    assert not done.returncode, f"{command}: {done.stderr}"


def due_times(cluster: Cluster, topic: str) -> list[int]:
    """Returns the due times of the held records."""
    return [row["due_ms"] for row in rows(cluster, "schedule", "list", "-t", topic)]


def test_a_record_is_held_moved_and_cancelled(cluster: Cluster, browser: Browser, name: str) -> None:
    """The browser uses a node that does not lead the partition, with and without the script."""
    create_topic(cluster.bootstrap, name)
    for has_script in (True, False):
        with window(browser, cluster.others(cluster.leader(name))[0].http, java_script_enabled=has_script) as page:
            page.goto(f"held?topic={name}")
            click(page, "Produce for later")
            assert confirm(page, key="k", value="never", at="+2h") == "The record is stored."
            expect(page.get_by_role("timer")).to_have_text(re.compile(r"0[12]:\d\d:\d\d" if has_script else "1h 59m|2h"))
            click(page, name)
            with page.expect_navigation():
                page.get_by_role("link", name=re.compile(": 1 record$")).click()
            expect(page.locator("#records h2")).to_have_text(f"1 record in {name}")
            click(page, "Reschedule all")
            assert confirm(page, at="+5h") == "Rescheduled 1 record."
            [due] = due_times(cluster, name)
            assert abs(due - now_ms() - 5 * 3_600_000) < 120_000
            expect(page.locator("#records")).to_contain_text("No record is due in the selected time")
            if has_script:
                drag(page, 0.15, 0.3)
            else:
                click(page, "Clear selection")
            click(page, "Cancel all")
            expect(page.locator("button[value=confirm]")).to_have_text("Cancel 1 record")
            assert confirm(page) == "Cancelled 1 record."
    with window(browser, cluster.nodes[0].http) as page:
        # This record is cancelled before it is due, and the next one is due after it.
        due = now_ms() + 20_000
        page.goto(f"produce?topic={name}")
        confirm(page, value="never", at=due)
        click(page, "Cancel")
        assert confirm(page) == "Cancelled 1 record."
        expect(page.locator("#state")).to_contain_text("Not held")
        page.goto(f"produce?topic={name}")
        confirm(page, value="later", at=max(due + 1, now_ms() + 10_000))
        expect(page.locator("#state")).to_contain_text("Delivered")
    assert [message.value() for message in records(cluster, name)] == [b"later"] and not due_times(cluster, name)


def test_a_form_that_is_sent_twice_acts_once(cluster: Cluster, browser: Browser, name: str) -> None:
    """A wrong input keeps the others, and a local time is in the zone of the browser."""
    create_topic(cluster.bootstrap, name)
    with window(browser, cluster.nodes[1].http, "Australia/Darwin") as page:
        page.goto(f"produce?topic={name}")
        page.locator("[name=value]").fill("\nfirst\nsecond")
        page.locator("[name=at]").fill("tomorrow")
        click(page, "Review")
        expect(page.get_by_role("alert")).to_contain_text("'tomorrow' is neither")
        day = time.strftime("%Y-%m-%d", time.gmtime(time.time() + 2 * 86_400))
        assert f"--deliver-at {day}T02:30:00Z" in review(page, at=f"{day} 12:00")
        click(page, "Edit")
        review(page, at="")
        page.evaluate("""async () => {
            const form = document.querySelector('form.action');
            const body = new URLSearchParams(new FormData(form, form.querySelector('[value=confirm]')));
            await Promise.all([1, 2].map(() => fetch(form.action, {method: 'POST', body})));
        }""")
        confirm(page)
    assert [message.value() for message in records(cluster, name)] == [b"\nfirst\nsecond"]


def test_a_selection_is_delivered_as_it_was_reviewed(cluster: Cluster, browser: Browser, name: str) -> None:
    """The selection has two pages, and a schedule that neither the button nor its command changes. A record arrives after the first review."""
    create_topic(cluster.bootstrap, name)
    send_all(cluster.bootstrap, name, [b"once"] * 60, headers={"chronos-deliver-after": "2h"}, timeout_s=WAIT_S)
    rows(cluster, "produce", name, "-s", "tick", "-v", "tick", "--repeat", "@every 1h", "--deliver-at", "+3h")
    with window(browser, cluster.nodes[1].http) as page:
        page.goto(f"held?topic={name}&from=%2B1h&to=%2B1d")
        click(page, "Next page")
        expect(page.locator("#records tbody tr")).to_have_count(11)
        click(page, "Deliver all now")
        expect(page.locator(".summary")).to_contain_text(re.compile("delivers 60 records.*It keeps 1 schedule"))
        send_all(cluster.bootstrap, name, [b"once"], headers={"chronos-deliver-after": "2h"}, timeout_s=WAIT_S)
        command = review(page)
        assert confirm(page) == "Delivering 60 records."
        address = page.url
    wait_until("the new record and the schedule are held", lambda: len(due_times(cluster, name)) == 2, WAIT_S, 0.3)
    held = due_times(cluster, name)[1:]
    run_in_bash(cluster, command)
    wait_until("the command has delivered the new record", lambda: len(records(cluster, name)) == 61, WAIT_S, 0.3)
    assert due_times(cluster, name) == held and [message.value() for message in records(cluster, name)] == [b"once"] * 61
    with window(browser, cluster.nodes[1].http) as page:
        page.goto(address)
        assert "Delivering" not in page.content(), "another browser sees the outcome"


def test_records_keep_their_order_and_a_review_holds_only_for_its_records(cluster: Cluster, browser: Browser, name: str) -> None:
    """The records are produced in the reverse order of their due times."""
    create_topic(cluster.bootstrap, name)
    client, due = producer(cluster.bootstrap, **CONNECT_AT_ONCE), now_ms() + 3_600_000
    for number in reversed(range(40)):
        client.produce(name, str(number), headers={"chronos-deliver-at": str(due + number), "chronos-schedule-key": str(number)})
    assert not client.flush(WAIT_S)
    # Its next request for metadata would create the deleted topic again.
    del client
    with window(browser, cluster.others(cluster.leader(name))[0].http) as page:
        page.goto(f"deliver?topic={name}")
        rows(cluster, "produce", name, "-s", "39", "-v", "39", "--deliver-at", "+30d")
        click(page, "Deliver 40 records")
        expect(page.get_by_role("alert")).to_contain_text("Delivering 39 of 40 records")
        wait_until("only the new record is held", lambda: len(due_times(cluster, name)) == 1, WAIT_S, 0.3)
        page.goto(f"deliver?topic={name}")
        confirm(page)
        wait_until("all are delivered", lambda: len(records(cluster, name)) == 40, WAIT_S)
        assert [int(message.value()) for message in records(cluster, name)] == list(range(40))

        page.goto(f"produce?topic={name}&at=%2B4000d")
        click(page, "Review")
        expect(page.get_by_role("alert")).to_contain_text("schedule.max.delay.ms")
        review(page, at="2020-01-31 9:00")
        expect(page.locator(".summary")).to_contain_text("Its due time has passed")
        cluster.delete_topic(name)
        wait_until("the topic is gone", lambda: not cluster.describes(name), WAIT_S)
        create_topic(cluster.bootstrap, name, 1, {"chronos.schedule.enable": "false"})
        send_all(cluster.bootstrap, name, [b"first"], timeout_s=WAIT_S)
        with page.expect_navigation():
            page.locator("button[value=confirm]").click()
        expect(page.get_by_role("alert")).to_contain_text("created again")
        review(page, at="+1h")
        expect(page.locator(".summary")).to_contain_text("does not hold records")


def test_a_dead_letter_is_redriven(cluster: Cluster, browser: Browser, name: str) -> None:
    """Only then does the group get the record again."""
    create_topic(cluster.bootstrap, name)
    rows(cluster, "group", "setup", name, "--from", "earliest", "--tries", 2, "--backoff", "0s", "--dead-letter-topic", f"dlq.{name}")
    send_all(cluster.bootstrap, name, [b"job"], timeout_s=WAIT_S)
    node = cluster.nodes[2]
    node.ctl("work", name, "-g", name, "--count", "2", "--", "false")
    with window(browser, node.http) as page:
        page.goto(f"group?group={name}")
        expect(page.locator("#letters tbody tr")).to_have_count(1)
        click(page, "Redrive")
        assert review(page) == f"chronosctl dlq redrive dlq.{name} 0:0"
        assert confirm(page) == "Redriven: 1 record."
        page.goto(f"group?group={name}")
        expect(page.locator("#letters")).to_contain_text("No open dead letter")
        for change, outcome in ("Pause", "The group is paused."), ("Resume", "The group is resumed."):
            click(page, change)
            assert review(page) == f"chronosctl group {change.lower()} {name}" and confirm(page) == outcome
        page.goto(f"topic?topic=dlq.{name}")
        expect(page.locator("#records tbody")).to_contain_text("Redriven")
        page.goto(f"delete-topic?topic=dlq.{name}")
        expect(page.locator(".summary")).to_contain_text(f"The dead letters of {name} go to this topic")
    assert "job" in node.ctl("work", name, "-g", name, "--count", "1", "--", "cat").stdout


def test_markup_stays_text(cluster: Cluster, browser: Browser, name: str) -> None:
    """A topic cannot have such a name, so that one appears in errors and forms. A copy of the record has the same bytes."""
    create_topic(cluster.bootstrap, name)
    client = producer(cluster.bootstrap, **CONNECT_AT_ONCE)
    own = {MARKUP.replace("=", ":"): MARKUP}
    client.produce(name, MARKUP, key=MARKUP, headers=own)
    client.produce(name, MARKUP, key=MARKUP, headers={**own, "chronos-repeat": "@yearly", "chronos-schedule-key": MARKUP})
    client.produce(name, b"\xff\r\n\0" * 200_000, key=b"\xfe\r")
    assert not client.flush(WAIT_S)
    rows(cluster, "group", "seek", MARKUP, "-t", name, "--to", "earliest")
    first, schedule, group = {"partition": 0, "offset": 0}, {"schedule-key": MARKUP}, {"group": MARKUP}
    pages = [("topic", {}), ("topic", {"key": MARKUP}), ("topic", {"tab": "groups"}), ("record", first), ("produce", {**first, "source": "record"})]
    pages += [("held", {}), ("held-record", {"partition": 0, "id": 1}), ("schedules", {}), ("schedule", schedule), ("pause", schedule)]
    pages += [("topics", {"prefix": name}), ("groups", {}), ("group", group), ("delete-group", group), ("topic", {"topic": MARKUP}), ("held", {"topic": MARKUP})]
    injected = "[window.injected, document.querySelectorAll('#injected, main script, main img').length]"
    with window(browser, cluster.nodes[0].http) as page:
        for path, query in pages:
            page.goto(f"{path}?{urlencode({'topic': name, **query})}")
            assert MARKUP[:60] in (page.locator("main").text_content() or ""), path
            assert page.evaluate(injected) == [None, 0], path
        page.goto(f"history?{urlencode({'topic': name, **schedule})}")
        assert page.get_by_label("Schedule key").input_value() == MARKUP
        assert page.evaluate(injected) == [None, 0]
        page.goto(f"record?topic={name}&partition=0&offset=0")
        click(page, "Produce again")
        run_in_bash(cluster, review(page))
        confirm(page)
        response = page.goto(f"record?topic={name}&partition=0&offset=2")
        assert response and len(response.body()) < PAGE_BYTES_MAX
        with page.expect_download() as download:
            page.get_by_role("link", name="Download the whole value").click()
        assert Path(download.value.path()).read_bytes() == b"\xff\r\n\0" * 200_000
    original, _, *copies = [(message.key(), message.value(), message.headers()) for message in records(cluster, name)]
    assert copies == [original] * 2


def test_each_action_does_what_its_command_does(cluster: Cluster, browser: Browser, name: str) -> None:
    """The same steps are confirmed in the browser for one topic, and run as the shown commands for another."""
    states = []
    with window(browser, cluster.nodes[1].http) as page:
        for topic, is_confirmed in ((f"{name}.console", True), (f"{name}.command", False)):

            def act(address: str, **fields: object) -> None:
                page.goto(f"{address}{'&' if '?' in address else '?'}topic={topic}&group={topic}&job={topic}")
                confirm(page, **fields) if is_confirmed else run_in_bash(cluster, review(page, **fields))

            act("create-topic", partitions=1)
            wait_until("the topic is described", lambda: cluster.describes(topic), WAIT_S)
            act("change-setting?name=retention.ms", value=86_400_000)
            act("produce", key="-k", value="ff 0a", value_as="hex", headers="a=b=c\nd=")
            for key in ("moved", "delivered", "cancelled"):
                act("produce", key=key, value=key, at="+1d")
            act("move?key=moved", at="+2d")
            act("deliver?key=delivered")
            act("cancel?key=cancelled")
            wait_until("the record is delivered", lambda: len(records(cluster, topic)) == 2, WAIT_S)
            act("produce", value="tick", repeat="0 9 1 1 *", zone="Asia/Tokyo", schedule_key="it's")
            for change in ("pause", "trigger", "resume"):
                act(f"{change}?schedule-key=it%27s")
            wait_until("the copy is delivered", lambda: len(records(cluster, topic)) == 3, WAIT_S)
            [schedule] = rows(cluster, "schedule", "get", "-t", topic, "-s", "it's")
            act("cancel-schedule?schedule-key=it%27s")
            act("reset-offsets", place="latest")
            act("reset-offsets", place="shift", at=-1)
            reader = consumer(cluster.bootstrap, **{"group.id": topic})
            [committed] = reader.committed([TopicPartition(topic, 0)], WAIT_S)
            reader.close()
            delivered = records(cluster, topic)
            assert committed.offset == delivered[-1].offset()
            [held] = rows(cluster, "schedule", "list", "-t", topic)
            assert held["key"] == "moved" and held["due_ms"] > now_ms() + 47 * 3_600_000
            states.append(([(m.key(), m.value(), header(m, "a")) for m in delivered], schedule["state"], schedule["next_ms"]))
            act("move-partition?partition=0", nodes="3,1,2")
            wait_until("node 3 leads", lambda: cluster.leader(topic).number == 3, WAIT_S)
            act("replay", into=topic, key="delivered")
            wait_until("the replay is complete", lambda: rows(cluster, "replay", "get", topic)[0]["state"] == "completed", WAIT_S, 0.3)
            assert [message.key() for message in records(cluster, topic)[3:]] == [b"delivered"]
            act("replay-job?change=delete")
            act("delete-group")
            act("delete-topic")
            assert topic not in str(rows(cluster, "topic", "list") + rows(cluster, "group", "list") + rows(cluster, "replay", "list"))
    assert states[0] == states[1] and states[0][0][0] == (b"-k", b"\xff\n", "b=c") and states[0][1] == "active", states


def listed_values(page: Page, next_page: str) -> list[int]:
    """Returns the values of the records on this page and on all that follow."""
    values = [int(text) for text in page.locator("#records td:nth-child(4)").all_inner_texts()]
    if page.get_by_role("link", name=next_page).count():
        click(page, next_page)
        values += listed_values(page, next_page)
    return values


def test_records_of_all_leaders_are_browsed_and_followed(cluster: Cluster, browser: Browser, name: str) -> None:
    """Held records leave gaps in the offsets."""
    create_topic(cluster.bootstrap, name, 3)
    client, first = producer(cluster.bootstrap, **CONNECT_AT_ONCE), now_ms() - 1_000_000
    for number in range(120):
        client.produce(name, str(number), key=f"k{number % 40}", partition=number % 5 % 3, timestamp=first + number * 1000, headers={"even": "yes"} if number % 2 == 0 else {})
        client.produce(name, "held", partition=0, headers={"chronos-deliver-after": "1d"})
    assert not client.flush(WAIT_S)
    with window(browser, cluster.nodes[0].http) as page:
        searches = {"": range(119, -1, -1), "&key=k7": (87, 47, 7), "&header=even": range(118, -1, -2)}
        for query, expected in searches.items():
            page.goto(f"topic?topic={name}{query}")
            assert listed_values(page, "Older records") == list(expected), query
        page.goto(f"topic?topic={name}&time={first + 30_000}")
        assert listed_values(page, "Newer records") == list(range(30, 120))
        page.goto(f"topic?topic={name}&order=live")
        send_all(cluster.bootstrap, name, [b"the newest"], partition=1, timeout_s=WAIT_S)
        expect(page.locator("#records tbody tr").first).to_contain_text("the newest")
        undecided = producer(cluster.bootstrap, **CONNECT_AT_ONCE, **{"transactional.id": name})
        undecided.init_transactions(WAIT_S)
        undecided.begin_transaction()
        undecided.produce(name, "open", partition=1)
        assert not undecided.flush(WAIT_S)
        expect(page.locator("#records")).to_contain_text("ends at an open transaction")
        undecided.commit_transaction(WAIT_S)
        expect(page.locator("#records tbody tr").first).to_contain_text("open")


def test_all_pages_are_small_and_accessible(cluster: Cluster, browser: Browser) -> None:
    """Each page is opened wide and light, and narrow and dark. Then the node of the browser loses another one."""
    pages, found = fill(cluster, 0.05), {}
    for options in ({"viewport": WIDE}, {"viewport": NARROW, "color_scheme": "dark"}):
        with window(browser, cluster.nodes[0].http, **options) as page:
            for name, address in pages.items():
                response = page.goto(address)
                assert response and response.status == 200 and len(response.body()) < PAGE_BYTES_MAX, name
                assert not page.get_by_role("alert").count(), name
                if findings := serious_findings(page):
                    found[name, options["viewport"]["width"]] = findings
    assert not found, found
    with window(browser, cluster.nodes[0].http) as page:
        page.goto(pages["topics"])
        expect(page.get_by_role("row").filter(has=page.get_by_role("link", name="orders", exact=True))).to_contain_text(re.compile(r"warehouse[1-9].*billing[1-9].*search-index0"))
        page.goto(pages["overview"])
        cluster.nodes[2].kill()
        expect(page.locator("#health")).to_contain_text("NODE_LOST")
        cluster.nodes[0].kill()
        expect(page.locator("#offline")).to_be_visible()
        cluster.start_all()
