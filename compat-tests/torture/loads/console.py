"""The console on any node: its actions do what their outcomes say. A panic in a page fails the round, like any other."""

from __future__ import annotations

import re
import urllib.request
from collections import Counter
from contextlib import suppress
from http.client import HTTPException
from urllib.parse import parse_qs, urlencode, urlsplit

from harness.waiting import now_ms, wait_until

from ..load import Load, show

PAGES = ("", "held", "topics", "groups", "jobs", "cluster", "topic?topic=console", "held?topic=console&contains=1", "backups")
DELAY_MS, DELIVERED_S = 6_000, 60


class Console(Load):
    """A record that the console has stored is delivered once, unless the console has cancelled it. No record is delivered twice."""

    name = "console"

    def start(self) -> None:
        self.create(self.name, {})
        self.stored: set[str] = set()
        self.cancelled: set[str] = set()
        self.go(self.use)

    def request(self, http: str, address: str, form: dict[str, str] | None = None) -> tuple[str, str] | None:
        """Returns the address and the text of a page; None if it has failed."""
        request = urllib.request.Request(f"http://{http}/ui/{address}", form and urlencode(form).encode(), {"Origin": f"http://{http}"})
        try:
            with urllib.request.urlopen(request, timeout=5) as response:
                return response.url, response.read().decode()
        except (OSError, HTTPException):
            return None

    def act(self, http: str, address: str) -> dict[str, list[str]] | None:
        """Reviews an action, and confirms it. Returns the parameters of the outcome's page; None if the outcome is not known."""
        if not (review := self.request(http, address, {"step": "review"})):
            return None
        form = {"step": "confirm", **dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', review[1]))}
        outcome = self.request(http, address, form)
        return outcome and parse_qs(urlsplit(outcome[0]).query)

    def use(self) -> None:
        """Opens pages, holds records, and cancels some of them."""
        while not self.stop.wait(0.5):
            [first, second] = self.rng.choices([node.http for node in self.world.cluster.nodes], k=2)
            self.counts["pages"] += bool(self.request(first, self.rng.choice(PAGES)))
            self.counts["attempts"] += 1
            value = str(self.counts["attempts"])
            if not (held := self.act(first, f"produce?topic={self.name}&value={value}&at={now_ms() + DELAY_MS}")):
                continue
            if "id" not in held or self.rng.random() < 0.6:
                self.stored.add(value)
            elif self.act(second, f"cancel?topic={self.name}&partition=0&id={held['id'][0]}"):
                self.cancelled.add(value)

    def halt(self) -> None:
        super().halt()
        with suppress(TimeoutError):
            wait_until("nothing is held", lambda: not self.world.ctl("schedule", "list", "-t", self.name), DELIVERED_S, 0.5)
        with suppress(TimeoutError):
            wait_until("all are committed", lambda: self.stored <= {value for _, _, value in show(self.bootstrap, self.name).records}, DELIVERED_S, 0.5)
        delivered = Counter(value for _, _, value in show(self.bootstrap, self.name).records)
        wrong = {"lost": self.stored - set(delivered), "cancelled, but delivered": self.cancelled & set(delivered), "doubled": {v for v, n in delivered.items() if n > 1}}
        for what, values in wrong.items():
            if values:
                self.wrong(f"{len(values)} records are {what}: {sorted(map(str, values))[:3]}")
        self.counts.update(records=len(self.stored), cancelled=len(self.cancelled))
