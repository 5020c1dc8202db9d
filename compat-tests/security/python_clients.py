"""Runs the cases of `cases.py` with a client: python_clients.py confluent-kafka|kafka-python|aiokafka|kcat."""

import asyncio
import contextlib
import logging
import ssl
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import aiokafka
import aiokafka.abc
import confluent_kafka
import kafka
import kafka.net.sasl.oauth
from cases import Case


class LoginRefused(Exception):
    """The client has reported an authentication error."""


class Consumed:
    """The records that the consumer of a case has seen."""

    def __init__(self, case: Case) -> None:
        self.records: list[str] = []
        self.values: set[bytes] = set()
        self.count, self.deadline = case.count, time.monotonic() + case.patience_s

    def add(self, value: bytes, offset: int) -> None:
        self.values.add(value)
        self.records.append(f"{value.decode().strip()}@{offset}")

    def is_waiting(self) -> bool:
        return len(self.values) <= self.count and time.monotonic() < self.deadline


def with_confluent_kafka(case: Case, consumed: Consumed) -> None:
    def raise_refusal(error: confluent_kafka.KafkaError) -> None:
        if error.code() == confluent_kafka.KafkaError._AUTHENTICATION:
            raise LoginRefused(error.str())

    settings: dict[str, Any] = case.librdkafka_settings() | {"log_level": 0, "error_cb": raise_refusal}
    if case.mechanism == "OAUTHBEARER" and not case.token_endpoint:
        settings["oauth_cb"] = lambda _: (case.password, time.time() + 3600)

    def produce() -> None:
        producer = confluent_kafka.Producer(settings | {"enable.idempotence": True})
        for value, headers in case.records():
            producer.produce(case.topic, value, headers=headers)
            producer.flush(case.patience_s)

    consumer = confluent_kafka.Consumer(settings | {"group.id": case.topic, "auto.offset.reset": "earliest", "enable.auto.commit": False})
    consumer.subscribe([case.topic])
    # A poll raises a refusal at once. The producer's flush would raise it only after its timeout.
    while not consumer.assignment() and consumed.is_waiting():
        consumer.poll(0.05)
    with ThreadPoolExecutor(1) as pool:
        produced = pool.submit(produce)
        while consumed.is_waiting():
            if (message := consumer.poll(0.2)) is not None and not message.error():
                consumed.add(message.value(), message.offset())
        produced.result()
    consumer.commit(asynchronous=False)
    consumer.close()


def python_settings(case: Case, token_provider: object) -> dict[str, Any]:
    """Returns the options that kafka-python and aiokafka have in common."""
    settings: dict[str, Any] = {"bootstrap_servers": case.address, "security_protocol": case.protocol}
    if case.ca:
        settings["ssl_context"] = context = ssl.create_default_context(cafile=case.ca)
        if case.certificate:
            context.load_cert_chain(case.certificate)
    if case.mechanism:
        settings |= {"sasl_mechanism": case.mechanism, "sasl_plain_username": case.user, "sasl_plain_password": case.password}
        settings["sasl_oauth_token_provider"] = token_provider
    return settings


class LoggedRefusals(logging.Handler):
    """Keeps the refusal that each thread has logged. kafka-python and aiokafka raise only "unable to bootstrap", and log the cause."""

    def __init__(self) -> None:
        super().__init__()
        self.by_thread: dict[threading.Thread, Exception] = {}

    def emit(self, record: logging.LogRecord) -> None:
        for argument in record.args or ():
            if isinstance(argument, kafka.errors.SaslAuthenticationFailedError | aiokafka.errors.SaslAuthenticationFailed):
                self.by_thread[threading.current_thread()] = argument

    def raise_if_refused(self) -> None:
        if refusal := self.by_thread.get(threading.current_thread()):
            raise LoginRefused(refusal)


LOGGED_REFUSALS = LoggedRefusals()


def with_kafka_python(case: Case, consumed: Consumed) -> None:
    class Token(kafka.net.sasl.oauth.AbstractTokenProvider):
        def token(self) -> str:
            return case.password

    settings = python_settings(case, Token())
    producer = None
    while producer is None:
        try:
            # The client repeats a refused login until this time is over. It drops a response that it reads together with the end of the
            # connection, so it reports only about one refusal of ten, and needs many tries.
            producer = kafka.KafkaProducer(bootstrap_timeout_ms=3000, reconnect_backoff_ms=5, reconnect_backoff_max_ms=10, **settings)
        except kafka.errors.KafkaTimeoutError:
            LOGGED_REFUSALS.raise_if_refused()
            if not consumed.is_waiting():
                raise

    def produce() -> None:
        for value, headers in case.records():
            producer.send(case.topic, value, headers=headers).get(case.patience_s)

    consumer = kafka.KafkaConsumer(group_id=case.topic, auto_offset_reset="earliest", enable_auto_commit=False, **settings)
    # kafka-python 3.0.12 can stay without partitions if it joins without the topic's metadata, or if a poll ends while it joins.
    consumer.partitions_for_topic(case.topic)
    consumer.subscribe([case.topic])
    with ThreadPoolExecutor(1) as pool:
        produced = pool.submit(produce)
        while consumed.is_waiting():
            for records in consumer.poll(1000 * case.patience_s).values():
                for record in records:
                    consumed.add(record.value, record.offset)
        produced.result()
    consumer.commit()
    consumer.close()
    producer.close()


async def with_aiokafka(case: Case, consumed: Consumed) -> None:
    class Token(aiokafka.abc.AbstractTokenProvider):
        async def token(self) -> str:
            return case.password

    settings = python_settings(case, Token())
    producer = aiokafka.AIOKafkaProducer(enable_idempotence=True, **settings)
    try:
        await producer.start()
    except aiokafka.errors.KafkaConnectionError:
        await producer.stop()
        LOGGED_REFUSALS.raise_if_refused()
        raise

    async def produce() -> None:
        records = case.records()
        while record := await asyncio.to_thread(next, records, None):
            await producer.send_and_wait(case.topic, record[0], headers=record[1])

    consumer = aiokafka.AIOKafkaConsumer(case.topic, group_id=case.topic, auto_offset_reset="earliest", enable_auto_commit=False, **settings)
    await consumer.start()
    produced = asyncio.create_task(produce())
    while consumed.is_waiting():
        for records in (await consumer.getmany(timeout_ms=200)).values():
            for record in records:
                consumed.add(record.value, record.offset)
    await produced
    await consumer.commit()
    # aiokafka raises the cancellation of its own task if a fetch is pausing after an error, as after the end of a session.
    with contextlib.suppress(asyncio.CancelledError):
        await consumer.stop()
    await producer.stop()


def with_kcat(case: Case, consumed: Consumed) -> None:
    settings = case.librdkafka_settings()
    if case.mechanism == "OAUTHBEARER":
        # kcat has no option for a signed token. It can only make one without a signature.
        settings |= {"enable.sasl.oauthbearer.unsecure.jwt": "true", "sasl.oauthbearer.config": f"principal={case.user}"}
    kcat = ["kcat", *(f"-X{name}={value}" for name, value in settings.items())]
    produce = [*kcat, "-P", "-t", case.topic, "-Xenable.idempotence=true"]
    records = case.records()
    value, [(name, text)] = next(records)
    held = subprocess.run([*produce, "-H", f"{name}={text.decode()}"], input=value, capture_output=True, timeout=case.patience_s)
    if b"SASL authentication error" in held.stderr:
        raise LoginRefused(held.stderr.decode())
    if held.returncode:
        raise RuntimeError(held.stderr.decode())
    # Without -E, kcat ends when its only connection is closed.
    consume = [*kcat, "-E", "-q", "-c", str(case.count + 1), "-f", r"%o %s\n", "-Xauto.offset.reset=earliest", "-G", case.topic, case.topic]
    limit = ["timeout", str(case.patience_s)]
    with subprocess.Popen([*limit, *consume], stdout=subprocess.PIPE) as consumer:
        with subprocess.Popen([*limit, *produce, "-E"], stdin=subprocess.PIPE, bufsize=0) as producer:
            for value, _ in records:
                producer.stdin.write(value + b"\n")
        for line in consumer.stdout:
            offset, value = line.split()
            consumed.add(value, int(offset))


CLIENTS = {
    "confluent-kafka": with_confluent_kafka,
    "kafka-python": with_kafka_python,
    "aiokafka": lambda case, consumed: asyncio.run(with_aiokafka(case, consumed)),
    "kcat": with_kcat,
}


def run(client: str, case: Case) -> None:
    consumed = Consumed(case)
    try:
        CLIENTS[client](case, consumed)
        outcome, text = "consumed", " ".join(consumed.records)
    except Exception as error:
        outcome, text = "refused" if isinstance(error, LoginRefused) else "failed", f"{type(error).__name__}: {error}"
    # One write for each line keeps the lines of the threads apart.
    print(f"{case.topic}\t{outcome}\t{' '.join(text.split())}\n", end="", flush=True)


def main(client: str) -> None:
    # With a handler, the clients' logs stay off the standard error.
    logging.getLogger().addHandler(LOGGED_REFUSALS)
    threads = [threading.Thread(target=run, args=(client, Case.from_line(line))) for line in sys.stdin.read().splitlines()]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


if __name__ == "__main__":
    main(*sys.argv[1:])
