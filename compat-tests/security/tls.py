"""Checks TLS: large fetches, a certificate that is replaced under load, and the user names of certificates."""

import os
import random
import signal
import socket
import ssl
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import TopicPartition

from harness.clients import consumer, producer
from harness.waiting import wait_until
from security.identity_provider import openssl
from security.logins import JAVA
from security.secure_node import TIMEOUT_S, SecureNode, expect, read, send

ODD_SUBJECT = r'/DC=org/C=DE/L=Köln/O=Smith, "Jones" \+ Sons; <Ltd>/OU=#1=a\\b +UID=u7/serialNumber=42/CN= Zoë 名/emailAddress=zoe@example.org'


def large_fetch(node: SecureNode) -> str:
    topic, case = "app-large", node.login("app")
    node.create_topics(topic)
    # The sizes lie around those of a TLS record and of common buffers.
    sizes = [1, 16_383, 16_384, 16_385, 65_536, 131_071, 262_145, *[900_001] * 8]
    values = [random.Random(index).randbytes(size) for index, size in enumerate(sizes)]
    offsets = send(case, topic, values)
    expect(offsets == list(range(len(values))), f"produced {offsets}")
    expect([message.value() for message in read(case, topic)] == values, "the fetched records differ from the produced ones")
    return f"{sum(sizes)} bytes"


def served_certificate(node: SecureNode) -> bytes:
    """Opens a new connection, and returns the node's certificate after checking it against the CA."""
    case = node.login("app")
    host, port = case.address.split(":")
    with socket.create_connection((host, int(port)), TIMEOUT_S) as plain:
        with ssl.create_default_context(cafile=case.ca).wrap_socket(plain, server_hostname=host) as connection:
            return connection.getpeercert(binary_form=True)


def replaced_certificate(node: SecureNode) -> str:
    topic, case = "app-replaced", node.login("app")
    node.create_topics(topic)
    errors: list[object] = []
    acked: list[int] = []
    stop = threading.Event()

    def load() -> None:
        """Produces and consumes. Without retries, each failed request and each closed connection is an error."""
        settings = case.librdkafka_settings() | {"error_cb": errors.append}
        writer = producer(case.address, **settings, **{"enable.idempotence": False, "retries": 0})
        reader = consumer(case.address, **settings, **{"group.id": topic, "enable.partition.eof": False})
        reader.assign([TopicPartition(topic, 0, 0)])
        while not stop.is_set():
            for _ in range(10):
                writer.produce(topic, bytes(1000), on_delivery=lambda error, _: errors.append(error) if error else None)
            writer.flush(TIMEOUT_S)
            for _ in range(10):
                message = reader.poll(TIMEOUT_S)
                expect(message is not None and not message.error(), f"the consumer got {message and message.error()}")
                acked.append(message.offset())
        reader.close()

    with ThreadPoolExecutor(1) as pool:
        loaded = pool.submit(load)

        def wait_for_more_records() -> None:
            count = len(acked)
            wait_until("more records are consumed", lambda: len(acked) >= count + 100 or loaded.done(), TIMEOUT_S)

        try:
            # Without the signal, the node notices the new file by itself.
            for sends_signal in (True, False):
                wait_for_more_records()
                node.make_certificates()
                new = openssl("x509", "-in", node.folder / "node.pem", "-outform", "DER")
                if sends_signal:
                    os.kill(node.pid, signal.SIGHUP)
                wait_until("new connections get the new certificate", lambda: served_certificate(node) == new, TIMEOUT_S, pause=0.1)
            wait_for_more_records()
        finally:
            stop.set()
        loaded.result()
    expect(not errors, f"errors of the clients: {errors[:3]}")
    expect(acked == list(range(len(acked))), "records are missing or repeated")
    return f"twice, during {len(acked)} records"


def user_name_of_certificate(node: SecureNode) -> str:
    topic, file = "odd-name", node.folder / "odd.pem"
    node.create_topics(topic)
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-keyout", "-"]
    issuer = ["-CA", node.folder / "ca.pem", "-CAkey", node.folder / "ca.key", "-addext", "extendedKeyUsage=clientAuth"]
    file.write_bytes(openssl("req", "-config", "/dev/null", "-x509", "-utf8", "-subj", ODD_SUBJECT, *key, *issuer))
    name = subprocess.run([*JAVA, "SubjectName"], input=openssl("x509", "-in", file), check=True, capture_output=True).stdout.decode()
    case = node.case("SSL", certificate=str(file))
    # Without any ACL, an idempotent producer would fail before its first record.
    settings = {"enable.idempotence": False}
    expect((sent := send(case, topic, [b"hello"], settings)) == ["TOPIC_AUTHORIZATION_FAILED"], f"without an ACL: {sent}")
    node.allow(name, topic)
    expect((sent := send(case, topic, [b"hello"], settings)) == [0], f"with an ACL for {name}: {sent}; the log has {node.log_since(0, topic)[-1:]}")
    return name
