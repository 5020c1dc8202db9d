"""Who can use the console, and for what: logins, ACLs, host names, origins and the settings `console.*`, on single nodes."""

from __future__ import annotations

import subprocess
import tempfile
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from console.browser import click, confirm, review, serious_findings, window
from harness.environment import chronosctl
from harness.node import Node

PASSWORD = "pässword: of the test"

pytestmark = pytest.mark.slow


def running(scratch: Path, protocol: str, *settings: str) -> Node:
    """Returns a node with an empty folder, to be used as a context."""
    folder = Path(tempfile.mkdtemp(dir=scratch))
    node = Node(folder / "data", folder / "log", settings)
    node.kafka = f"{protocol}://{node.kafka}"
    return node


def status(node: Node, path: str, form: bytes | None = None, **headers: str) -> int:
    """Returns the status of a request that no browser has made."""
    try:
        return urllib.request.urlopen(urllib.request.Request(f"http://{node.http}/ui/{path}", form, headers), timeout=60).status
    except urllib.error.HTTPError as error:
        return error.code


def test_other_sites_and_read_only_consoles_change_nothing(scratch: Path, browser: Browser) -> None:
    """The node has no logins."""
    form = b"step=review&topic=t"
    with running(scratch, "PLAINTEXT", "console.hosts=chronos.example") as node:
        assert [status(node, "", Host=host) for host in (node.http, "localhost", "chronos.example:443", "other.example")] == [200, 200, 200, 421]
        assert [status(node, "create-topic", form, Origin=origin) for origin in (f"http://{node.http}", "http://other.example", "null")] == [200, 403, 403]
        assert status(node, "create-topic", form) == 403
        assert status(node, "create-topic?step=confirm&topic=t&token=00000000000000000000000000000000") == 200 and status(node, "topic?topic=t") == 404
        policy = urllib.request.urlopen(f"http://{node.http}/ui/").headers["content-security-policy"]
        assert "default-src 'none'" in policy and "frame-ancestors 'none'" in policy and "unsafe" not in policy
    with running(scratch, "PLAINTEXT", "console.read.only=true") as node, window(browser, node.http) as page:
        assert status(node, "create-topic", form, Origin=f"http://{node.http}") == 403
        for address in ("", "held", "schedules", "topics", "groups", "jobs", "cluster"):
            page.goto(address)
            assert not page.locator("a.button.primary").count() and not page.get_by_role("alert").count(), address
    with running(scratch, "PLAINTEXT", "console.enable=false") as node:
        assert status(node, "") == 404


def log_in(page: Page, user: str, password: str = PASSWORD) -> None:
    """Sends the login form."""
    page.get_by_label("User").fill(user)
    page.get_by_label("Password").fill(password)
    click(page, "Log in")


def offered(page: Page) -> set[str]:
    """Returns the titles of the actions on the main pages."""
    titles = set()
    for address in ("", "held?topic=open", "held-record?topic=open&partition=0&id=1", "schedules", "topics", "topic?topic=open", "jobs"):
        page.goto(address)
        titles.update(page.locator("a.button[href*='back=']").all_inner_texts())
    return titles


def test_a_user_sees_and_does_only_what_the_acls_allow(scratch: Path, browser: Browser) -> None:
    """Ann may read one topic."""
    (scratch / "password").write_text(PASSWORD)
    (scratch / "admin").write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.username=admin\nsasl.password={PASSWORD}\n")
    settings = ("authorizer.class.name=StandardAuthorizer", "bootstrap.user=admin", f"bootstrap.password.file={scratch / 'password'}")
    with running(scratch, "SASL_PLAINTEXT", *settings) as node:

        def as_admin(*words: str) -> str:
            command = [chronosctl(), "-b", f"127.0.0.1:{node.port}", "--admin", node.grpc, "--command-config", scratch / "admin", *words]
            return subprocess.run(command, input=PASSWORD, capture_output=True, text=True, timeout=60, check=True).stdout

        as_admin("user", "add", "ann")
        as_admin("acl", "add", "-u", "ann", "-t", "open", "--operation", "read")
        for topic in ("open", "secret"):
            as_admin("topic", "create", topic, "-p", "1")
            as_admin("produce", topic, "-v", f"{topic} value")
            as_admin("produce", topic, "-v", f"{topic} reminder", "--deliver-after", "1h")
        as_admin("group", "seek", "secret-readers", "-t", "open", "-t", "secret", "--to", "earliest")
        assert {status(node, path) for path in ("", "topics", "download?topic=open&partition=0&offset=0", "cancel?topic=open")} == {401}
        with window(browser, node.http) as page:
            page.goto("topic?topic=open")
            assert not serious_findings(page)
            log_in(page, "ann", "wrong")
            expect(page.get_by_role("alert")).to_contain_text("the login has failed")
            log_in(page, "ann")
            expect(page.locator("#records")).to_contain_text("open value")
            [cookie] = [cookie for cookie in page.context.cookies() if "session" in cookie["name"]]
            assert (cookie["httpOnly"], cookie["sameSite"]) == (True, "Strict")
            for address in ("", "held", "schedules", "topics", "topic?topic=open&tab=groups", "topic?topic=open&tab=settings", "groups", "jobs", "cluster"):
                page.goto(address)
                assert "secret" not in page.content() and "retention.ms" not in page.content(), address
            page.goto("held")
            expect(page.locator("#records")).to_contain_text("open reminder")
            assert not page.get_by_role("checkbox").count()
            assert offered(page) == set()
            held, record = "partition=0&id=1", "partition=0&offset=0"
            reads = ("topic?", f"record?{record}&", f"held-record?{held}&", f"download?{record}&", f"download?{held}&", f"produce?source=record&{record}&")
            for address in [f"{read}topic=secret" for read in reads] + ["group?group=secret-readers", "cancel?topic=open", "delete-topic?topic=open"]:
                assert page.request.get(address).status == 403, address
            assert page.request.get(f"cancel?topic=open&{held}").status == page.request.get("export?topic=secret&of=held&contains=secret").status == 403
            page.goto(f"deliver?topic=open&{held}")
            click(page, "Deliver 1 record")
            expect(page.get_by_role("alert")).to_contain_text("User:ann needs the permission")
            page.goto("")
            assert not page.get_by_role("alert").count()
            page.goto("cluster")
            expect(page.locator("#figures")).to_contain_text("in 1 topic")
            as_admin("acl", "add", "-u", "ann", "-t", "open", "--operation", "write")
            assert offered(page) == {"Produce", "Produce for later", "New schedule", "Undo cancels", "Cancel all", "Cancel", "Replay", "Start a replay"}
            page.goto("produce?topic=open")
            confirm(page, value="private words")
            log = node.log_path.read_text()
            assert any("ProduceRecord" in line and "User:ann" in line for line in log.splitlines()) and "private words" not in log and PASSWORD not in log
            assert "open reminder" in as_admin("schedule", "get", "-t", "open", "1")
            with page.expect_navigation():
                page.get_by_role("button", name="Log out").click()
            assert status(node, "topics", Cookie=f"{cookie['name']}={cookie['value']}") == 401
            log_in(page, "ann")
            page.goto("produce?topic=open")
            review(page, value="too late")
            as_admin("user", "delete", "ann")
            click(page, "Produce")
            expect(page.get_by_role("heading")).to_have_text("Log in")
        assert "too late" not in as_admin("consume", "open")
