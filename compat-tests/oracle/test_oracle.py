"""Checks the oracle's own code, without a broker."""

from __future__ import annotations

import pytest

from harness.wire import batch, codec, kio_schemas
from oracle import cases, compare, differences, run


def test_every_message_is_encoded_and_decoded() -> None:
    """Uses the defaults of each version. A byte more or less is refused."""
    for api in kio_schemas.keys().values():
        for kind in ("Request", "Response"):
            message = kio_schemas.message(api + kind)
            for version in range(message.valid[0], message.valid[1] + 1):
                coder = codec.Coder(message, version)
                data = coder.encode({})
                assert coder.encode(coder.decode(data)) == data, (api, kind, version)
                with pytest.raises(codec.Malformed):
                    coder.decode(data + b"\0")
                if data:
                    with pytest.raises(codec.Malformed):
                        coder.decode(data[:-1])


def test_a_request_and_a_checksum_have_their_known_bytes() -> None:
    request = codec.request("ApiVersions", 3, {"ClientSoftwareName": "a", "ClientSoftwareVersion": "b"}, 7, "c")
    assert request == bytes.fromhex("00120003 00000007 000163 00 0261 0262 00")
    assert batch.crc32c(b"123456789") == 0xE3069283


def test_a_batch_is_parsed_as_it_was_built_and_a_cut_is_seen() -> None:
    data = batch.batch([batch.Record(None, b"v", ((b"h", None),), ts_delta=-3)], timestamp=9, codec=batch.GZIP)
    whole, cut = batch.parse(data + data[:30])
    assert cut == {"Cut": 30}
    assert whole["CrcFits"]
    assert whole["Records"] == [{"TimestampDelta": -3, "OffsetDelta": 0, "Key": None, "Value": "v", "Headers": [["h", None]]}]


def test_other_types_and_absent_fields_are_differences() -> None:
    found = [(d.path, d.kafka, d.chronos) for d in compare.diff(("1",), {"a": [0], "b": 1}, {"a": [False, 2], "c": 1})]
    assert found == [("1.a[0]", "0", "False"), ("1.a[1]", "<absent>", "2"), ("1.b", "1", "<absent>"), ("1.c", "<absent>", "1")]


def test_each_case_has_an_api_that_exists() -> None:
    assert {case.api for case in cases.load()} <= set(kio_schemas.keys().values())


def test_versions_with_the_same_counts_share_a_line() -> None:
    assert run.spans([5, 3, 4, 9, 9]) == "3-5,9"
    case, diff = cases.Case("Fetch", "one", lambda _: None), compare.Diff(("1",), "0", "1")
    results = [run.Result(case, 4), run.Result(case, 5, diffs=[diff]), run.Result(case, 6)]
    assert run.by_version(results) == ["  v4,6 each: cases 1 agreed 1 listed 0 unlisted 0", "  v5: cases 1 agreed 0 listed 0 unlisted 1"]


@pytest.mark.parametrize(
    ("api", "case", "path", "kafka", "chronos"),
    [
        ("ShareFetch", "accept", "3.Groups[0].Topics[0].Partitions[0].StartOffset", "7", "0"),
        ("ShareFetch", "accept", "3.Groups[0].Topics[0].Partitions[0].StartOffset", "0", "5"),
        ("ShareFetch", "unknown-topic", "1.ErrorCode", "100", "0"),
        ("CreateAcls", "create-pattern-match", "1.Results[0].ErrorCode", "-1", "31"),
        ("Metadata", "name-249", "1.Topics.~.t.ErrorCode", "3", "0"),
        ("DescribeConfigs", "broker-all", "1.Results.4/1.Configs.log.dirs.IsSensitive", "False", "True"),
    ],
)
def test_a_reason_excuses_only_what_it_explains(api: str, case: str, path: str, kafka: str, chronos: str) -> None:
    assert not [listed for listed in differences.LISTED if listed.fits(api, case, path, kafka, chronos)]
