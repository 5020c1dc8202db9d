"""Uses the console as a person does, in Debian's Chromium."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from playwright.sync_api import Browser, ConsoleMessage, Page, expect, sync_playwright

from harness.environment import INSTALLED

AXE = INSTALLED / "node/node_modules/axe-core/axe.min.js"
WAIT_MS = 60_000
WIDE, NARROW = {"width": 1280, "height": 860}, {"width": 400, "height": 800}

expect.set_options(timeout=WAIT_MS)


@contextmanager
def chromium() -> Iterator[Browser]:
    """Starts the browser."""
    if not (program := shutil.which("chromium")):
        raise FileNotFoundError("there is no chromium; run scripts/packages.sh tests")
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=program)


@contextmanager
def window(browser: Browser, http: str, zone: str = "Europe/Berlin", **options: Any) -> Iterator[Page]:
    """Opens the console of a node. At the end, no script may have failed, and the browser may have blocked nothing."""
    context = browser.new_context(**{"base_url": f"http://{http}/ui/", "timezone_id": zone, "viewport": WIDE, **options})
    context.set_default_timeout(WAIT_MS)
    page, problems = context.new_page(), []

    def on_message(message: ConsoleMessage) -> None:
        # Pages with an error have its status, and nodes are stopped on purpose.
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            problems.append(message.text)

    page.on("console", on_message)
    page.on("pageerror", lambda error: problems.append(str(error)))
    try:
        page.goto("", wait_until="commit")
        # The script loads the first page again, in the zone of the browser.
        expect(page.locator("html")).to_have_attribute("data-zone", zone if options.get("java_script_enabled", True) else "UTC")
        page.wait_for_load_state()
        yield page
    except Exception as error:
        raise AssertionError(f"at {page.url}:\n{page.locator('body').inner_text()[:3000]}") from error
    finally:
        context.close()
    assert not problems, problems


def click(page: Page, name: str) -> None:
    """Follows the first link or button of the page's content with this name, and waits for the next page."""
    main = page.locator("main")
    with page.expect_navigation():
        main.get_by_role("link", name=name, exact=True).or_(main.get_by_role("button", name=name, exact=True)).first.click()


def review(page: Page, **fields: object) -> str:
    """Fills the form of an action if it has one, and returns the command that the review shows."""
    for name, value in fields.items():
        field = page.locator(f"main [name='{name.replace('_', '-')}']")
        if field.evaluate("field => field.tagName") == "SELECT":
            field.select_option(str(value))
        else:
            field.fill(str(value))
    if page.locator("button[value=review]").count():
        click(page, "Review")
    assert page.locator("button[value=confirm]").count(), "there is no review"
    return page.locator(".command code").inner_text()


def confirm(page: Page, **fields: object) -> str:
    """Reviews and confirms an action. Returns the message of its outcome."""
    review(page, **fields)
    with page.expect_navigation():
        page.locator("button[value=confirm]").click()
    assert "done=" in page.url, "the action has failed"
    return page.locator(".notice.good[role=status] > p").inner_text()


def drag(page: Page, start: float, end: float) -> None:
    """Drags over the timeline, between two fractions of its width."""
    box = page.evaluate("document.querySelector('svg[data-bars]').getBoundingClientRect().toJSON()")
    y = box["y"] + box["height"] * 0.8
    page.mouse.move(box["x"] + box["width"] * start, y)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] * end, y, steps=4)
    with page.expect_navigation():
        page.mouse.up()


def serious_findings(page: Page) -> list[str]:
    """Returns what axe finds, and whether the page is wider than its window."""
    page.evaluate(AXE.read_text())
    result = page.evaluate("axe.run({resultTypes: ['violations']})")
    found = [f"{rule['id']}: {rule['nodes'][0]['html'][:200]}" for rule in result["violations"] if rule["impact"] in ("serious", "critical")]
    return found + ["the page scrolls sideways"] * page.evaluate("document.documentElement.scrollWidth > innerWidth")
