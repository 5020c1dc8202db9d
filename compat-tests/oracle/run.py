"""Asks a real Apache Kafka and ChronosDB the same, in raw bytes, and shows where the answers differ.

    scripts/python.sh -m oracle.run [--part PART] [--api NAME,NAME] [--case TEXT] [--verbose] [--show] [--kafka HOST:PORT] [--chronos HOST:PORT] [--write-page]

There are three parts: `open` compares two brokers without security, `secure` two with SASL listeners and an authorizer, and `acls` the
decisions about random sets of ACLs.

`CHRONOSDB_BIN` names the binary. With two Kafkas (`--part open --kafka HOST:PORT --chronos HOST:PORT`) it proves itself: what differs then
is masked wrongly, or hangs on time. A case that differs is tried again, alone. Fails if there is a difference that `differences.py` does
not list, a listed one that is gone, or a case that cannot run.
"""

from __future__ import annotations

import argparse
import concurrent.futures
import contextlib
import sys
import time
from collections import defaultdict
from dataclasses import dataclass, field

from harness import logs
from harness.processes import clean_up_on_sigterm
from harness.wire import schema, scram
from oracle import broker as brokers
from oracle import cases, compare, differences, jar, mask, random_acls
from oracle.talk import Stop, talking

SETTINGS = {
    "num.partitions": "4",
    "group.consumer.assignment.interval.ms": "0",  # a target at once, so that each step of a reconciliation can be compared
    "share.coordinator.state.topic.num.partitions": "4",
    "log.cleaner.enable": "false",  # no compaction under the cases' feet, and less memory
}
CHRONOS_SETTINGS = {"node.id": "1", "group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "4",
                    "transaction.state.log.num.partitions": "4"}  # peers/kafka-peer sets them for Kafka
KAFKA_SETTINGS = {
    "delete.records.purgatory.purge.interval.requests": "1",
    "group.share.assignment.interval.ms": "0",
    "log.initial.task.delay.ms": "3600000",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "100",  # cases wait for a transaction to time out
    "group.consumer.assignor.offload.enable": "false",  # and not by a thread of its own
}
# Cases prepare on the PLAINTEXT listener, as a super user. Kafka's broker and controller need that right, too.
SECURE_SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512,PLAIN",
    "listener.name.expiring.connections.max.reauth.ms": "2000",
}
SECURE_KAFKA_SETTINGS = {
    f"listener.name.{listener.lower()}.{mechanism}.sasl.jaas.config": f"org.apache.kafka.common.security.{module};"
    for listener in brokers.SASL_LISTENERS for mechanism, module in {
        "scram-sha-256": "scram.ScramLoginModule required", "scram-sha-512": "scram.ScramLoginModule required",
        "plain": f'plain.PlainLoginModule required user_plain="{scram.PASSWORD}"'}.items()
}
PAIRS = ("open", "secure")
PARTS = (*PAIRS, "acls")
WORKERS = 8
COMMON = 5  # a difference of so many cases is shown once
TRIES = 3  # Kafka ends transactions and loads groups behind its answers: what hangs on that differs once, not each time
TRIED_AGAIN = 30  # more than that is no chance


@dataclass
class Result:
    """What became of one case in one version."""

    case: cases.Case
    version: int
    error: str = ""
    missing: bool = False
    diffs: list[compare.Diff] = field(default_factory=list)
    listed: list[compare.Diff] = field(default_factory=list)
    texts: list[compare.Diff] = field(default_factory=list)
    shown: list[tuple[str, object]] = field(default_factory=list)
    seconds: float = 0.0
    tries: int = 1

    @property
    def well(self) -> bool:
        """Whether nothing differs that is not listed."""
        return not self.diffs and not self.error


class Run:
    """One run over both brokers."""

    def __init__(self, kafka: brokers.Broker, chronos: brokers.Broker, nonce: str, options: argparse.Namespace) -> None:
        self.kafka, self.chronos, self.nonce, self.options = kafka, chronos, nonce, options
        self.now = int(time.time() * 1000)
        self.left = TRIED_AGAIN
        self.common = {}
        for api, (_, high) in kafka.versions.items():
            valid = jar.message(f"{api}Request").valid
            if api in chronos.versions:
                self.common[api] = min(high, valid[1], chronos.versions[api][1])

    def versions(self, case: cases.Case) -> list[int]:
        """The versions that Kafka answers."""
        low, high = jar.message(f"{case.api}Request").valid
        listed = self.kafka.versions.get(case.api, schema.NEVER)
        low, high = max(low, listed[0]), min(high, listed[1])
        if case.versions:
            low, high = max(low, case.versions[0]), min(high, case.versions[1])
        return [v for v in range(low, high + 1) if v in (low, high) or not case.ends_only]

    def talk(self, broker: brokers.Broker, case: cases.Case, version: int, tries: int) -> tuple[list[tuple[str, object]], str]:
        """The masked conversation, and what stopped it."""
        prefix = f"{self.nonce}{case.api}.{case.name}.v{version}" + f".{tries}" * (tries > 1)
        common = self.common if not self.options.show else {a: v[1] for a, v in self.kafka.versions.items()}
        with talking(broker, case.api, version, prefix, self.now, common) as talk:
            stopped = ""
            try:
                case.run(talk)
            except Stop as stop:
                stopped = str(stop)
            except Exception as error:  # a case must not end the run; what it met is shown
                stopped = f"{type(error).__name__}: {error}"
            stopped = stopped.replace(prefix, "~")
            return [(s.label, mask.masked(s, talk)) for s in talk.steps], stopped

    def timed(self, case: cases.Case, version: int, tries: int = 1) -> Result:
        """`one`, and how long it took."""
        begin = time.monotonic()
        result = self.one(case, version, tries)
        result.seconds = time.monotonic() - begin
        return result

    def again(self, result: Result) -> Result:
        """The same result, or that of another try if it is not well: with new names, and nothing beside it."""
        while not result.well and result.tries < TRIES and self.left:
            self.left -= 1
            result = self.timed(result.case, result.version, result.tries + 1)
        return result

    def one(self, case: cases.Case, version: int, tries: int) -> Result:
        """One case in one version, on both brokers."""
        result = Result(case, version, tries=tries)
        low, high = self.chronos.versions.get(case.api, schema.NEVER)
        result.missing = not low <= version <= high
        if result.missing and not self.options.show:
            return result
        kafka, stopped = self.talk(self.kafka, case, version, tries)
        result.shown = kafka
        result.missing |= stopped.endswith(" is missing")  # an API that only leads to the question
        if stopped and not result.missing:
            result.error = f"on Kafka: {stopped}"
        if result.missing or self.options.show:
            return result
        chronos, stopped = self.talk(self.chronos, case, version, tries)
        if stopped:
            kafka = kafka[:len(chronos)]
            chronos.append(("stopped", stopped))
        for diff in compare.conversations(kafka, chronos):
            if differences.find(case.api, case.name, diff.path, diff.kafka, diff.chronos):
                result.listed.append(diff)
            elif diff.is_text:
                result.texts.append(diff)
            else:
                result.diffs.append(diff)
        return result

    def all(self, wanted: list[cases.Case]) -> list[Result]:
        """Those that look at the whole cluster first, one by one; then the others beside each other."""
        results = [self.again(self.timed(c, v)) for c in wanted if c.alone for v in self.versions(c)]
        with concurrent.futures.ThreadPoolExecutor(WORKERS) as pool:
            jobs = [pool.submit(self.timed, c, v) for c in wanted if not c.alone for v in self.versions(c)]
            beside = [job.result() for job in jobs]
        return results + [self.again(result) for result in beside]


def spans(versions: list[int]) -> str:
    """`3-5,9` for a list of versions."""
    parts: list[list[int]] = []
    for version in sorted(set(versions)):
        if parts and parts[-1][1] == version - 1:
            parts[-1][1] = version
        else:
            parts.append([version, version])
    return ",".join(f"{a}" if a == b else f"{a}-{b}" for a, b in parts)


def print_diffs(results: list[Result], kind: str, out: list[str], most: int) -> None:
    """Differences case by case, equal ones of several versions in one line, and not too many of one case."""
    by_case: dict[str, dict[compare.Diff, list[int]]] = defaultdict(lambda: defaultdict(list))
    anywhere: dict[tuple[str, str, str], dict[str, list[int]]] = defaultdict(lambda: defaultdict(list))
    for result in results:
        for diff in getattr(result, kind):
            by_case[result.case.name][diff].append(result.version)
            anywhere[diff.anywhere][result.case.name].append(result.version)
    common = {key: found for key, found in anywhere.items() if len(found) >= COMMON}
    for (path, kafka, chronos), found in common.items():
        versions = [v for several in found.values() for v in several]
        out.append(f"  in {len(found)} cases: v{spans(versions)} {path}: {kafka} | {chronos}   (as in {next(iter(found))})")
    for name, diffs in by_case.items():
        rest = [(diff, versions) for diff, versions in diffs.items() if diff.anywhere not in common]
        if rest:
            out.append(f"  {name}")
        for diff, versions in rest[:most]:
            out.append(f"    v{spans(versions)} {diff.path}: {diff.kafka} | {diff.chronos}")
        if len(rest) > most:
            out.append(f"    … and {len(rest) - most} more (--verbose)")


def counts(ran: list[Result]) -> tuple[int, int, int, int]:
    """All, those that agree, those with listed differences alone, and those with others."""
    return (len(ran), sum(not r.diffs and not r.listed for r in ran), sum(bool(r.listed) and not r.diffs for r in ran),
            sum(bool(r.diffs) for r in ran))


def in_words(found: tuple[int, int, int, int]) -> str:
    """Counts, as they are printed."""
    return "cases {} agreed {} listed {} unlisted {}".format(*found)


def by_version(ran: list[Result]) -> list[str]:
    """The counts of each version; versions with the same ones share a line."""
    alike: dict[tuple[int, int, int, int], list[int]] = defaultdict(list)
    for version in sorted({r.version for r in ran}):
        alike[counts([r for r in ran if r.version == version])].append(version)
    return [f"  v{spans(versions)}{' each' * (len(versions) > 1)}: {in_words(found)}" for found, versions in alike.items()]


def report(results: list[Result], options: argparse.Namespace, old: list[differences.Difference]) -> bool:
    """Prints everything; whether all is well."""
    by_api: dict[str, list[Result]] = defaultdict(list)
    for result in results:
        by_api[result.case.api].append(result)
    errors = [r for r in results if r.error]
    most = 10_000 if options.verbose else 8
    for api, group in by_api.items():
        ran = [r for r in group if not r.missing]
        line = f"{api}: {in_words(counts(ran))}"
        texts = sum(bool(r.texts) for r in ran)
        if texts:
            line += f" (other words in a message: {texts})"
        missing = [r for r in group if r.missing]
        if missing:
            line += f"; missing versions {spans([r.version for r in missing])} ({len(missing)} cases)"
        out = [line, *by_version(ran)]
        print_diffs(ran, "diffs", out, most)
        if options.texts:
            print_diffs(ran, "texts", out, most)
        if options.verbose:
            print_diffs(ran, "listed", out, most)
        out += [f"  ERROR {r.case.name} v{r.version}: {r.error}" for r in group if r.error]
        out += [f"  well at try {r.tries}: {r.case.name} v{r.version}" for r in group if r.well and r.tries > 1]
        print("\n".join(out))
    for one in old:
        print(f"stale: {one.api} {one.case} {one.path}: {one.reason}")
    distinct = len({(r.case.api, r.case.name) for r in results})
    print(f"distinct cases {distinct}; missing {sum(r.missing for r in results)}; errors {len(errors)}; stale {len(old)}")
    total = counts([r for r in results if not r.missing])
    print(in_words(total))
    return not (total[3] or errors or old)


def show(results: list[Result]) -> None:
    """Kafka's answers, for whoever writes an API."""
    import pprint

    for result in results:
        print(f"== {result.case.api} v{result.version} {result.case.name} {result.error}")
        for label, outcome in result.shown:
            print(f"{label}: {pprint.pformat(outcome, width=150, sort_dicts=False)}")


def compare_pair(wanted: list[cases.Case], secure: bool, options: argparse.Namespace) -> bool:
    """Starts both brokers, with or without security, runs the cases and prints the report. Returns whether all is well."""
    settings = {**SETTINGS, **(SECURE_SETTINGS if secure else {})}
    with contextlib.ExitStack() as started:
        kafka = (brokers.at("kafka", options.kafka, secure) if options.kafka else
                 brokers.start_kafka({**settings, **KAFKA_SETTINGS, **(SECURE_KAFKA_SETTINGS if secure else {})}, secure))
        started.callback(kafka.stop)
        chronos = (kafka if options.show else brokers.at("chronos", options.chronos, secure) if options.chronos else
                   brokers.start_chronos({**settings, **CHRONOS_SETTINGS}, secure))
        started.callback(chronos.stop)
        for one in (kafka, chronos):
            one.wait_ready(jar.keys())
        # Names repeat from run to run, so that orders that hang on them repeat; on a broker that lives longer they must be new.
        nonce = f"{int(time.time()) % 100_000}." if options.kafka or options.chronos else ""
        begin = time.monotonic()
        results = Run(kafka, chronos, nonce, options).all(wanted)
        if options.show:
            show(results)
            return True
        print(f"== brokers {'with' if secure else 'without'} security")
        well = report(results, options, [] if options.api or options.case else differences.stale(secure))
        if options.verbose:
            for result in sorted(results, key=lambda r: -r.seconds)[:10]:
                print(f"slow: {result.seconds:.1f} s {result.case.api} {result.case.name} v{result.version}", file=sys.stderr)
        print(f"took {time.monotonic() - begin:.0f} s", file=sys.stderr)
        return well


def main(arguments: list[str]) -> int:
    """Runs the comparison that the arguments select. Returns the exit status."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--part", choices=PARTS, help="only this part")
    parser.add_argument("--acl-sets", type=int, default=10_000, help="how many random sets of ACLs")
    parser.add_argument("--seed", type=int, default=1, help="of the random sets")
    parser.add_argument("--api", help="only these APIs")
    parser.add_argument("--case", default="", help="only cases whose names hold this")
    parser.add_argument("--verbose", action="store_true", help="listed differences, too")
    parser.add_argument("--texts", action="store_true", help="show where only the words of a message differ")
    parser.add_argument("--show", action="store_true", help="only Kafka's answers, of every API")
    parser.add_argument("--kafka", help="a running Kafka")
    parser.add_argument("--chronos", help="a running ChronosDB")
    parser.add_argument("--write-page", action="store_true", help="print the listed differences for DIFFERENCES.md")
    options = parser.parse_args(arguments)
    if options.write_page:
        print(differences.page())
        return 0
    if (options.kafka or options.chronos) and options.part not in PAIRS:
        parser.error("--kafka and --chronos need --part open or --part secure")
    apis = set(options.api.split(",")) if options.api else set(jar.keys().values())
    if unknown := apis - set(jar.keys().values()):
        parser.error(f"no such API: {' '.join(sorted(unknown))}")
    parts = [options.part] if options.part else PARTS
    wanted = [c for c in cases.load() if c.api in apis and options.case in c.name and PAIRS[c.secure] in parts]
    well = [compare_pair(some, secure, options) for secure in (False, True) if (some := [c for c in wanted if c.secure == secure])]
    if "acls" in parts and not (options.api or options.case or options.show):
        well.append(random_acls.compare(options.acl_sets, options.seed, {**CHRONOS_SETTINGS, **SECURE_SETTINGS}))
    if not well:
        parser.error("no such case")
    for line in (panics := logs.panics()):
        print(line)
    return 0 if all(well) and not panics else 1


if __name__ == "__main__":
    clean_up_on_sigterm()
    sys.exit(main(sys.argv[1:]))
