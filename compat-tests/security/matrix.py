#!/usr/bin/env python3
"""Runs each client with each security protocol and mechanism, and prints a table. Then checks TLS, quotas and Kafka's tools.

    matrix.py [PART ...]

A PART is the name of a client, or a word in the name of a check; without one, everything runs. `scripts/clients.sh` prepares the clients.
"""

import os
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from secure_node import PASSWORD_MECHANISMS, SecureNode

# isort: split
import kafka_tools
import logins
import quotas
import tls
from identity_provider import AUDIENCE, ISSUER, IdentityProvider
from run import CACHE, CLIENTS, table

# A client mostly waits for its short sessions to pass, so several run at a time.
CLIENTS_AT_ONCE = 3


def passes(name: str, check: Callable[[], str]) -> bool:
    try:
        print(f"ok {name}: {check()}", flush=True)
        return True
    except Exception as error:
        print(f"FAIL {name}: {type(error).__name__}: {error}", flush=True)
        return False


def run_checks(checks: dict[str, Callable[[], str]], parts: list[str]) -> bool:
    """Runs the chosen checks at the same time."""
    chosen = {name: check for name, check in checks.items() if not parts or set(parts) & set(name.split())}
    with ThreadPoolExecutor(len(checks)) as pool:
        return all(list(pool.map(passes, chosen, chosen.values())))


def check_all(folder: Path, parts: list[str]) -> bool:
    provider = IdentityProvider(folder)
    settings = {
        "sasl.enabled.mechanisms": ",".join([*PASSWORD_MECHANISMS, "OAUTHBEARER"]),
        "sasl.oauthbearer.jwks.endpoint.url": provider.jwks.as_uri(),
        "sasl.oauthbearer.expected.audience": AUDIENCE,
        "sasl.oauthbearer.expected.issuer": ISSUER,
        # A fifth listener gets its keys by HTTP.
        "listener.name.oidc.sasl.oauthbearer.jwks.endpoint.url": f"{provider.url}/jwks",
    }
    with (
        SecureNode(folder / "logins", settings, ("OIDC",)) as node,
        SecureNode(folder / "short-sessions", {"connections.max.reauth.ms": 3000}, tuple(logins.LISTENERS.values())) as short_sessions,
        SecureNode(folder / "quotas", quotas.SETTINGS) as with_quotas,
    ):
        node.add_user("app")
        for user, prefix in logins.PREFIXES.items():
            node.allow(user, f"{prefix}-")
        short_sessions.add_user("app")
        short_sessions.allow("app", "app-")

        clients = [client for client in CLIENTS if not parts or client in parts]
        with ThreadPoolExecutor(CLIENTS_AT_ONCE) as pool:
            quotas_set = pool.submit(quotas.set_quotas, with_quotas)
            marks = dict(zip(clients, pool.map(lambda client: logins.check_client(client, node, short_sessions, provider), clients)))
        quotas_set.result()
        results = [not marks or table(marks)]
        if len(clients) == len(CLIENTS):
            results.append(passes("sessions are renewed", lambda: logins.sessions_were_renewed(short_sessions)))
        # The certificates are replaced only now, because a client reads its key and its certificate one after the other.
        light = {
            "quota of a Java producer": lambda: quotas.producer_settles(with_quotas, "kafka-clients"),
            "quota of a KafkaJS producer": lambda: quotas.producer_settles(with_quotas, "kafkajs"),
            "quota of a consumer below one batch": lambda: quotas.consumer_goes_on(with_quotas),
            "certificate replaced under load": lambda: tls.replaced_certificate(node),
        }
        heavy = {
            "large fetch through TLS": lambda: tls.large_fetch(node),
            "user name of a certificate": lambda: tls.user_name_of_certificate(node),
            "Kafka's tools": lambda: kafka_tools.users_and_acls(node),
        }
        results += [run_checks(light, parts), run_checks(heavy, parts)]
        if not all(results):
            for failed in (node, short_sessions, with_quotas):
                print(f"log of the node {failed.folder.name}:", *failed.log_since(0)[-15:], sep="\n  ")
        return all(results)


def main(parts: list[str]) -> int:
    missing = [client for client, (prepared, _) in CLIENTS.items() if not (CACHE / prepared / ".done").exists()]
    missing += [program for program in ("kcat", "openssl") if not shutil.which(program)]
    if missing:
        print(f"skipped: {', '.join(missing)} missing: see scripts/clients.sh")
        return 1 if os.environ.get("CI") else 0
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="chronos-security-") as folder:
        passed = check_all(Path(folder), parts)
    print(f"{'passed' if passed else 'FAILED'} in {time.monotonic() - began:.0f} s")
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
