"""Lists the cases of each client, runs them with its program, and judges the outcomes."""

import os
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

from confluent_kafka import ConsumerGroupTopicPartitions

from security.cases import Case
from security.identity_provider import CLIENT_ID, CLIENT_SECRET, IdentityProvider
from security.secure_node import PASSWORD_MECHANISMS, TIMEOUT_S, SecureNode, expect
from suites.run import CACHE, CLIENTS, GO

HERE = Path(__file__).resolve().parent
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{CACHE}/java/classes:{CACHE}/java/deps/*"]
PROGRAMS = {client: [sys.executable, "-B", str(HERE / "python_clients.py"), client] for client in CLIENTS} | {
    "kafkajs": ["node", str(HERE.parent / "suites/node/secure.js")],
    "kafka-clients": [*JAVA, "Secure"],
    "franz-go": [*GO, "franz", "secure"],
    "sarama": [*GO, "sarama", "secure"],
}
# Each user may use only the topics and groups with its prefix. So a case passes only if the node finds the right user.
PREFIXES = {"ANONYMOUS": "anonymous", "CN=app": "certificate", "app": "app", CLIENT_ID: CLIENT_ID}
SHORT_SESSIONS = "sessions of 3 s"
# On the node with short sessions, each client has its own listener, so that its logins are counted apart.
LISTENERS = {client: client.upper().replace("-", "_") for client in CLIENTS}
# The rows in which the login must fail begin with this word.
WRONG = "wrong"


def rows_of(client: str, node: SecureNode, provider: IdentityProvider) -> dict[str, Case | None]:
    """Returns the cases by their names in the table. A case that the client cannot do is None."""

    def by_token(protocol: str, token: str, **fields: str) -> Case:
        return node.login(CLIENT_ID, protocol, "OAUTHBEARER", password=token, **fields)

    rows: dict[str, Case | None] = {"PLAINTEXT": node.case("PLAINTEXT", user="ANONYMOUS"), "SSL, client certificate": node.case("SSL", user="CN=app")}
    for protocol in ("SASL_PLAINTEXT", "SASL_SSL"):
        rows |= {f"{protocol}, {mechanism}": node.login("app", protocol, mechanism) for mechanism in PASSWORD_MECHANISMS}
        # kcat has no option for a signed token.
        rows |= {f"{protocol}, OAUTHBEARER, {kind}": by_token(protocol, provider.token(kind)) if client != "kcat" else None for kind in provider.keys}
    if client == "confluent-kafka":
        rows["SASL_SSL, OAUTHBEARER, OIDC"] = by_token("SASL_SSL", CLIENT_SECRET, address=node.addresses["OIDC"], token_endpoint=f"{provider.url}/token")
    rows |= {f"{WRONG} password, {mechanism}": node.login("app", "SASL_SSL", mechanism, password="wrong") for mechanism in PASSWORD_MECHANISMS}
    # These two clients take the challenge that refuses a token for a success, with Kafka 4.3.1 too.
    reports_it = client not in ("aiokafka", "kafkajs")
    rows[f"{WRONG} token"] = by_token("SASL_SSL", provider.token("EC", audience="another")) if reports_it else None
    return rows


def run_cases(client: str, cases: list[Case]) -> dict[str, tuple[str, str]]:
    """Returns the outcome and its text for each topic."""
    environment = os.environ | {"NODE_PATH": str(CACHE / "node/node_modules"), "no_proxy": "127.0.0.1"}
    lines = "".join(f"{case.to_line()}\n" for case in cases)
    done = subprocess.run(["timeout", str(2 * TIMEOUT_S), *PROGRAMS[client]], input=lines, capture_output=True, text=True, env=environment)
    printed = [line.split("\t") for line in done.stdout.splitlines() if line.count("\t") == 2]
    missing = ("failed", f"no outcome; exit code {done.returncode}: {done.stdout[-200:]}{done.stderr[-1000:]}")
    return {case.topic: missing for case in cases} | {topic: (outcome, text) for topic, outcome, text in printed}


def judge_exchange(node: SecureNode, case: Case, outcome: str, text: str, *, may_repeat: bool = False) -> None:
    """Checks that all records were consumed in order, and that the group has committed them."""
    expect(outcome == "consumed", f"{outcome}: {text}")
    records = [record.split("@") for record in text.split()]
    values = [value for value, _ in records]
    values = list(dict.fromkeys(values)) if may_repeat else values
    numbered = [value for value in values if value != "held"]
    expect(numbered == [str(number) for number in range(case.count)] and len(values) == case.count + 1, f"consumed {text}")
    # The first offset is the schedule id of the held record. A record at that offset was not held.
    offsets = [int(offset) for _, offset in records]
    expect(0 not in offsets, f"the record was not held: {text}")
    group = node.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(case.topic)])[case.topic].result(TIMEOUT_S)
    committed = [partition.offset for partition in group.topic_partitions]
    expect(committed and committed[0] > max(offsets), f"committed {committed} after {text}")


def check_client(client: str, node: SecureNode, short_sessions: SecureNode, provider: IdentityProvider) -> dict[str, str]:
    """Returns "ok", "SKIP" or "FAIL" for each row of the table, and prints the reasons of failures."""
    rows = rows_of(client, node, provider)
    # A thousand bytes in each record fill the buffer in which kcat collects its input.
    rows[SHORT_SESSIONS] = short_sessions.login("app", address=short_sessions.addresses[LISTENERS[client]], count=80, pause_ms=100, size=1100)
    cases = {name: replace(case, topic=f"{PREFIXES[case.user]}-{client}-{number}") for number, (name, case) in enumerate(rows.items()) if case}
    node.create_topics(*(case.topic for name, case in cases.items() if name != SHORT_SESSIONS and not name.startswith(WRONG)))
    short_sessions.create_topics(cases[SHORT_SESSIONS].topic)
    outcomes = run_cases(client, list(cases.values()))
    marks = dict.fromkeys(rows, "SKIP")
    for name, case in cases.items():
        outcome, text = outcomes[case.topic]
        try:
            if name.startswith(WRONG):
                expect(outcome == "refused", f"no authentication error, but {outcome}: {text}")
            elif name == SHORT_SESSIONS:
                # A client whose session has expired connects again, and may resend a record.
                judge_exchange(short_sessions, case, outcome, text, may_repeat=True)
            else:
                judge_exchange(node, case, outcome, text)
            marks[name] = "ok"
        except AssertionError as error:
            print(f"FAIL {client}, {name}: {error}", flush=True)
            marks[name] = "FAIL"
    return marks


def sessions_were_renewed(short_sessions: SecureNode) -> str:
    """Checks the node's counts after all clients have run. Without re-authentication they would pass, too, by connecting again."""
    counts = {client: short_sessions.logins(listener) for client, listener in LISTENERS.items()}
    expect(not any("failed" in results for results in counts.values()), f"logins have failed: {counts}")
    expect("expired" in counts["aiokafka"], f"aiokafka does not re-authenticate, but no session has expired: {counts}")
    # On a slow machine, any client can be too late now and then.
    in_time = [client for client, results in counts.items() if list(results) == ["succeeded"]]
    expect(in_time, f"no client has renewed all its sessions: {counts}")
    return f"none has expired for {', '.join(in_time)}"
