"""Runs the commands of docs/frameworks/scaling.md, and its query in a Prometheus that scrapes all nodes."""

from __future__ import annotations

import json
import re
import urllib.parse
import urllib.request

from ecosystem import records
from ecosystem.guide import Guide
from ecosystem.trial import Failed, Trial
from harness.addresses import free_port
from harness.environment import prometheus_program
from harness.processes import run as output_of

HELD = 1000
SHOWS = f"0 with {HELD} held records, 1 when one behind them is due, 0 when it is read"


def version() -> str:
    """Returns the version of Prometheus."""
    return re.findall(r"version ([\d.]+)", output_of(prometheus_program(), "--version"))[0]


def run(trial: Trial) -> None:
    """Checks the result of the query while records are held, delivered and read."""
    brokers, guide, address = trial.brokers, Guide("frameworks/scaling.md", {}), f"127.0.0.1:{free_port()}"
    [query] = re.findall(r"query: (.*)", guide.block("yaml"))
    scrape = {"job_name": "chronosdb", "scrape_interval": "2s", "static_configs": [{"targets": [node.http for node in brokers.nodes]}]}
    settings = trial.write("prometheus.yml", json.dumps({"scrape_configs": [scrape]}))
    trial.start("prometheus", [prometheus_program(), f"--config.file={settings}", f"--web.listen-address={address}", "--storage.tsdb.path=tsdb"])

    def ask(expression: str) -> int:
        with urllib.request.urlopen(f"http://{address}/api/v1/query?{urllib.parse.urlencode({'query': expression})}", timeout=30) as response:
            found = json.load(response)["data"]["result"]
        if len(found) != 1:
            raise Failed(f"KEDA needs one result of {expression}, and there are {len(found)}")
        return int(found[0]["value"][1])

    def wait_for(what: str, held: int, left: int) -> None:
        # The number of held records shows that Prometheus has scraped the new state.
        trial.wait_for(f"held records and records left {what}", lambda: (ask("sum(chronos_schedule_pending_messages)"), ask(query)), (held, left))

    for command, _ in guide.commands():
        trial.shell(command)
    records.send(brokers, "reminders", [("ann", "tomorrow", {"chronos-deliver-after": "24h"})] * HELD, "commit")
    wait_for("while all are held", HELD, 0)
    records.send(brokers, "reminders", [("ann", "now", {"chronos-deliver-after": "1s"})])
    wait_for("with one due record", HELD, 1)
    trial.wait_for("whether the offsets count the held records", lambda: ask(query.replace("lag_records", "lag_offsets")) > HELD, True)
    [due] = records.read(brokers, "reminders")
    records.commit(brokers, "mailers", due)
    wait_for("after the group has read the record", HELD, 0)
