"""Starts a node with TLS, logins and ACLs, and administers it as its first user."""

import os
import ssl
from base64 import b64encode
from http.client import HTTPSConnection
from pathlib import Path

from confluent_kafka import Message, admin
from prometheus_client.parser import text_string_to_metric_families

from harness.clients import read_all, send_all
from harness.environment import REPOSITORY
from harness.node import Node
from harness.processes import run
from security.cases import Case

PROTOCOLS = ["SASL_SSL", "SASL_PLAINTEXT", "SSL", "PLAINTEXT"]
PASSWORD_MECHANISMS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]
TIMEOUT_S = 60


def password_of(user: str) -> str:
    return f"{user}-secret"


def expect(holds: object, otherwise: str) -> None:
    if not holds:
        raise AssertionError(otherwise)


def send(case: Case, topic: str, values: list[bytes], settings: dict[str, object] | None = None) -> list[int | str]:
    """Produces with the login of a case. Returns the offset of each record, or the name of its error."""
    return send_all(case.address, topic, values, timeout_s=TIMEOUT_S, **case.librdkafka_settings() | (settings or {}))


def read(case: Case, topic: str) -> list[Message]:
    """Reads a topic to its end with the login of a case, in fetches of up to 16 MiB."""
    # librdkafka looks for the coordinator even of a group that it does not use, so the group needs a name that the ACLs allow.
    settings = case.librdkafka_settings() | {"group.id": topic, "max.partition.fetch.bytes": 16 << 20}
    return list(read_all(case.address, topic, seconds=TIMEOUT_S, **settings).values())


class SecureNode(Node):
    """Has a listener for each protocol, and more SASL_SSL listeners by name. It runs while it is used as a context."""

    def __init__(self, folder: Path, settings: dict[str, object], more_listeners: tuple[str, ...] = ()) -> None:
        self.folder = folder
        listeners = {protocol: protocol for protocol in PROTOCOLS} | dict.fromkeys(more_listeners, "SASL_SSL")
        self.make_certificates()
        common = {
            "listener.security.protocol.map": ",".join(f"{name}:{protocol}" for name, protocol in listeners.items()),
            "ssl.keystore.location": folder / "node.pem",
            "ssl.truststore.location": folder / "ca.pem",
            "ssl.client.auth": "required",
            "sasl.enabled.mechanisms": ",".join(PASSWORD_MECHANISMS),
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "bootstrap.user": "admin",
            "bootstrap.password": password_of("admin"),
            "group.initial.rebalance.delay.ms": 0,
        }
        super().__init__(folder / "data", folder / "chronosdb.log", [f"{name}={value}" for name, value in (common | settings).items()])
        self.kafka, self.http = ",".join(f"{name}://127.0.0.1:0" for name in listeners), "127.0.0.1:0"

    def accepts_ready_line(self) -> bool:
        line = self.ready_line
        if " listeners=" not in line:
            return False
        self.addresses = dict(listener.split("://") for listener in line.split(" listeners=")[1].strip().split(","))
        self.http = line.split(" http=")[1].split()[0]
        self.admin = admin.AdminClient(self.login("admin").librdkafka_settings() | {"log_level": 0})
        return True

    def make_certificates(self) -> None:
        """Makes or replaces the certificates of the node and the client."""
        run(REPOSITORY / "scripts/make-certificates.sh", self.folder)

    def case(self, protocol: str, **fields: str | int) -> Case:
        ca = os.fspath(self.folder / "ca.pem") if protocol.endswith("SSL") else ""
        certificate = os.fspath(self.folder / "client.pem") if protocol == "SSL" else ""
        return Case(**{"address": self.addresses[protocol], "protocol": protocol, "ca": ca, "certificate": certificate} | fields)

    def login(self, user: str, protocol: str = "SASL_SSL", mechanism: str = "SCRAM-SHA-512", **fields: str | int) -> Case:
        return self.case(protocol, **{"mechanism": mechanism, "user": user, "password": password_of(user)} | fields)

    def logins(self, listener: str) -> dict[str, int]:
        """Returns the number of logins at a listener by their result."""
        connection = HTTPSConnection(self.http, timeout=TIMEOUT_S, context=ssl.create_default_context(cafile=self.folder / "ca.pem"))
        connection.request("GET", "/metrics", headers={"Authorization": "Basic " + b64encode(f"admin:{password_of('admin')}".encode()).decode()})
        samples = [sample for family in text_string_to_metric_families(connection.getresponse().read().decode()) for sample in family.samples]
        return {s.labels["result"]: int(s.value) for s in samples if s.name == "chronos_logins_total" and s.labels["listener"] == listener and s.value}

    def add_user(self, user: str) -> None:
        # As in Kafka, a request changes only one credential of a user.
        for mechanism in (admin.ScramMechanism.SCRAM_SHA_256, admin.ScramMechanism.SCRAM_SHA_512):
            change = admin.UserScramCredentialUpsertion(user, admin.ScramCredentialInfo(mechanism, 4096), password_of(user).encode())
            self.admin.alter_user_scram_credentials([change])[user].result(TIMEOUT_S)

    def allow(self, user: str, prefix: str) -> None:
        """Lets a user do everything with the topics and groups whose names have this prefix."""
        rule = (prefix, admin.ResourcePatternType.PREFIXED, f"User:{user}", "*", admin.AclOperation.ALL, admin.AclPermissionType.ALLOW)
        for created in self.admin.create_acls([admin.AclBinding(kind, *rule) for kind in (admin.ResourceType.TOPIC, admin.ResourceType.GROUP)]).values():
            created.result(TIMEOUT_S)

    def create_topics(self, *topics: str) -> None:
        new = [admin.NewTopic(topic, 1, config={"message.timestamp.type": "LogAppendTime"}) for topic in topics]
        for created in self.admin.create_topics(new).values():
            created.result(TIMEOUT_S)
