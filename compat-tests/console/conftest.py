"""The browser of the console's tests."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser

from console.browser import chromium
from harness.needs import need_clients, need_programs


@pytest.fixture
def browser() -> Iterator[Browser]:
    """Runs Chromium. The checks of accessibility need a module of Node.js."""
    need_programs("chromium")
    need_clients("node")
    with chromium() as started:
        yield started
