"""Compares the node with Apache Kafka. Each difference must be listed with its reason in differences.py and DIFFERENCES.md."""

from collections.abc import Iterator

import pytest

from harness.environment import COMPAT_TESTS, REPOSITORY
from harness.needs import need_kafka
from harness.wire import kio_schemas
from harness.wire.schema import Field, Message, within
from oracle import differences, jar, request_table, run

pytestmark = pytest.mark.slow


def compare(*arguments: str) -> None:
    need_kafka()
    assert run.main(list(arguments)) == 0


def test_all_differences_to_kafka_are_listed() -> None:
    """Compares all cases in every version that both brokers support."""
    compare("--part", "open")


def test_all_differences_to_kafka_with_security_are_listed() -> None:
    """Compares logins, ACLs, quotas and users, and the rights that each API needs."""
    compare("--part", "secure")


def test_random_acls_are_validated_as_by_kafka() -> None:
    """Compares only some of the sets that `make oracle` compares."""
    compare("--part", "acls", "--acl-sets", "500")


def test_the_page_lists_the_differences_that_were_found() -> None:
    assert (COMPAT_TESTS / "oracle/DIFFERENCES.md").read_text() == differences.page() + "\n"


def test_the_table_of_request_fields_is_that_of_kafkas_jar(capsys: pytest.CaptureFixture[str]) -> None:
    need_kafka()
    request_table.main()
    assert capsys.readouterr().out == (REPOSITORY / "kafka-compat/src/schema/table.rs").read_text()


def layout(message: Message, fields: list[Field], version: int) -> Iterator[tuple[object, ...]]:
    """Yields everything that the codec uses of each field in one version."""
    for field in fields:
        if within(version, field.versions):
            inner = list(layout(message, message.structs.get(field.element, []), version))
            yield field.name, field.kind, field.default, within(version, field.nullable), field.tag if within(version, field.tagged) else None, inner


def test_the_schemas_of_the_harness_are_those_of_kafkas_jar() -> None:
    need_kafka()
    for name in (api + kind for api in request_table.supported_apis() for kind in ("Request", "Response")):
        kafka, kio = jar.message(name), kio_schemas.message(name)
        assert kio.key == kafka.key, name
        for version in range(kafka.valid[0], kafka.valid[1] + 1):
            assert within(version, kio.flexible) == within(version, kafka.flexible), (name, version)
            assert list(layout(kio, kio.fields, version)) == list(layout(kafka, kafka.fields, version)), (name, version)
