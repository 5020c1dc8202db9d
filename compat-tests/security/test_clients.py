"""Runs each client with each security protocol and mechanism. Checks TLS, quotas and Kafka's tools, too."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from backups.steps import ctl, values
from harness.clients import send_all
from harness.needs import need_clients, need_kafka, need_programs
from harness.node import Node
from harness.waiting import WAIT_S, wait_until
from security import kafka_tools, logins, quotas, tls
from security.identity_provider import AUDIENCE, ISSUER, IdentityProvider
from security.secure_node import PASSWORD_MECHANISMS, SecureNode
from suites.run import CLIENTS, table

# A client mostly waits for its short sessions to pass, so several run at a time.
CLIENTS_AT_ONCE = 3

pytestmark = pytest.mark.slow


@pytest.fixture
def provider(scratch: Path) -> IdentityProvider:
    """Returns an issuer of tokens."""
    need_programs("openssl")
    return IdentityProvider(scratch)


@pytest.fixture
def secure_node(scratch: Path, provider: IdentityProvider) -> Iterator[SecureNode]:
    """Runs a node with all mechanisms, and the users of `logins.PREFIXES`."""
    settings = {
        "sasl.enabled.mechanisms": ",".join([*PASSWORD_MECHANISMS, "OAUTHBEARER"]),
        "sasl.oauthbearer.jwks.endpoint.url": provider.jwks.as_uri(),
        "sasl.oauthbearer.expected.audience": AUDIENCE,
        "sasl.oauthbearer.expected.issuer": ISSUER,
        # A fifth listener gets its keys by HTTP.
        "listener.name.oidc.sasl.oauthbearer.jwks.endpoint.url": f"{provider.url}/jwks",
    }
    with SecureNode(scratch / "logins", settings, ("OIDC",)) as node:
        node.add_user("app")
        for user, prefix in logins.PREFIXES.items():
            node.allow(user, f"{prefix}-")
        yield node


@pytest.fixture
def node_with_quotas(scratch: Path) -> Iterator[SecureNode]:
    """Runs a node with short quota windows. Kafka's tools set the quotas."""
    need_programs("openssl")
    need_kafka()
    with SecureNode(scratch / "quotas", quotas.SETTINGS) as node:
        yield node


def test_each_client_works_with_each_protocol_and_mechanism(secure_node: SecureNode, provider: IdentityProvider, scratch: Path) -> None:
    """The clients share a test, because the check of renewed sessions needs the counts of all of them."""
    need_clients(*{prepared for prepared, _ in CLIENTS.values()})
    need_programs("kcat")
    with SecureNode(scratch / "short-sessions", {"connections.max.reauth.ms": 3000}, tuple(logins.LISTENERS.values())) as short_sessions:
        short_sessions.add_user("app")
        short_sessions.allow("app", "app-")
        with ThreadPoolExecutor(CLIENTS_AT_ONCE) as pool:
            marks = dict(zip(CLIENTS, pool.map(lambda client: logins.check_client(client, secure_node, short_sessions, provider), CLIENTS)))
        assert table(marks)
        print(logins.sessions_were_renewed(short_sessions))


@pytest.mark.parametrize("client", ["kafka-clients", "kafkajs"])
def test_a_producer_settles_at_its_quota(node_with_quotas: SecureNode, client: str) -> None:
    need_clients(CLIENTS[client][0])
    print(quotas.producer_settles(node_with_quotas, client))


def test_a_consumer_continues_with_a_quota_below_one_batch(node_with_quotas: SecureNode) -> None:
    print(quotas.consumer_continues(node_with_quotas))


def test_a_certificate_is_replaced_under_load(secure_node: SecureNode) -> None:
    print(tls.replaced_certificate(secure_node))


def test_a_pull_job_logs_in_with_oauth(secure_node: SecureNode, provider: IdentityProvider, node: Node) -> None:
    case = logins.rows_of("confluent-kafka", secure_node, provider)["SASL_SSL, OAUTHBEARER, OIDC"]
    login, inbox = case.librdkafka_settings(), f"{case.user}-inbox"
    address = login.pop("bootstrap.servers")
    assert send_all(address, inbox, ["pulled"], timeout_s=WAIT_S, **login) == [0]
    (secret := node.data / "secret").write_text(case.password)
    options = [f"-c{name}={value}" for name, value in (login | {"sasl.oauthbearer.client.secret": f"file:{secret}"}).items()]
    ctl(node, "pull", "start", inbox, "--from", address, "--start", "earliest", "--overdue", "deliver", *options)
    wait_until("the record is pulled", lambda: values(node, inbox) == ["pulled"], WAIT_S)


def test_a_large_fetch_passes_through_tls(secure_node: SecureNode) -> None:
    print(tls.large_fetch(secure_node))


def test_a_certificate_has_the_user_name_that_java_gives_it(secure_node: SecureNode) -> None:
    need_clients("java")
    print(tls.user_name_of_certificate(secure_node))


def test_kafkas_tools_manage_users_quotas_and_acls(secure_node: SecureNode) -> None:
    need_kafka()
    print(kafka_tools.users_and_acls(secure_node))
