"""Typed records are read back as they were written, and their stored bytes are exact."""

from __future__ import annotations

from typing import Any

import pytest
from kibubu.business.v1.accounts_pb2 import StoredBatch

from node.ledger.statuses import CommandStatus
from node.service.records import codecs
from node.service.records.record_type import RecordType
from node.service.rpc.admission import Admission
from tests.service.one_node import OneNode

COUNTER = RecordType("test-counter", codecs.NUMBER_KEY, codecs.DECIMAL)


class Sample(codecs.JsonRecord, frozen=True):
    amounts: dict[str, int]


def write(node: OneNode, key: int, value: int, replaces_version: int | None = None) -> None:
    node.command(put_document=COUNTER.put(key, value, replaces_version=replaces_version).put_document)


def test_missing_record_has_no_value_and_version_zero(node: OneNode) -> None:
    assert (COUNTER.read(node.store, 7), COUNTER.newest(node.store, 7), COUNTER.version(node.store, 7)) == (
        None,
        None,
        0,
    )
    assert COUNTER.read_or_empty(node.store, 7) == 0


def test_every_version_can_be_read(node: OneNode) -> None:
    for value in (10, 20, 30):
        write(node, 7, value)
    newest = COUNTER.newest(node.store, 7)
    assert newest is not None
    assert (newest.key, newest.version, newest.value, newest.author) == ("7", 3, 30, "kibubu")
    assert (COUNTER.read(node.store, 7), COUNTER.at(node.store, 7, 1).value) == (30, 10)
    assert [one.value for one in COUNTER.versions(node.store, 7, before_version=3)] == [20, 10]


def test_pages_hold_the_current_versions_in_key_order(node: OneNode) -> None:
    for key, value in ((3, 1), (1, 2), (2, 3), (3, 4)):
        write(node, key, value)
    assert [one.value for page in COUNTER.pages(node.store) for one in page] == [2, 3, 4]
    assert [one.key for one in COUNTER.page(node.store, after_key="1", limit=1)] == ["2"]


async def test_write_is_refused_if_it_does_not_replace_the_current_version(node: OneNode, admission: Admission) -> None:
    commands = [COUNTER.put(7, value, replaces_version=0) for value in (1, 2)]
    outcomes = (await admission.submit(commands=commands)).commands
    assert [one.status for one in outcomes] == [CommandStatus.OK, CommandStatus.DOCUMENT_VERSION_DIFFERS]


def test_request_id_is_derived_only_for_a_write_that_names_its_version() -> None:
    """Otherwise the ledger would take a later write of an earlier value for a retry, and ignore it."""
    assert COUNTER.put(7, 1, request_id=5).request_id == (5).to_bytes(16, "big")
    assert len({COUNTER.put(7, 1, replaces_version=version).request_id for version in (0, 0, 1)}) == 2
    assert COUNTER.put(7, 1).request_id != COUNTER.put(7, 1).request_id


def test_command_is_decoded_only_by_its_own_type() -> None:
    other = RecordType("test-other", codecs.NUMBER_KEY, codecs.DECIMAL)
    assert (COUNTER.written_by(COUNTER.put(7, 1)), other.written_by(COUNTER.put(7, 1))) == (1, None)


def test_name_that_the_ledger_would_refuse_cannot_be_declared() -> None:
    with pytest.raises(ValueError, match="name: must match"):
        RecordType("Test", codecs.TEXT_KEY, codecs.BYTES)


@pytest.mark.parametrize(
    ("codec", "value", "body", "newer_body"),
    [
        (codecs.versioned_json(Sample), Sample({"b": 1, "a": 2}), b'{"amounts":{"b":1,"a":2},"format":1}',
         b'{"amounts":{},"format":2}'),
        (codecs.versioned_json(Sample, indented=True, sorts_maps=True), Sample({"b": 1, "a": 2}),
         b'{\n "amounts": {\n  "a": 2,\n  "b": 1\n },\n "format": 1\n}\n', b'{"amounts":{},"format":2}'),
        (codecs.versioned_proto(StoredBatch), StoredBatch(), b"\x08\x01", b"\x08\x02"),
        (codecs.prefixed_proto(StoredBatch), StoredBatch(), b"\x01", b"\x02\xff"),
    ],
)  # fmt: skip
def test_versioned_codec_refuses_a_newer_format(
    codec: codecs.Codec[Any], value: object, body: bytes, newer_body: bytes
) -> None:
    assert codec.encode(value) == body
    assert codec.decode(body) == value
    with pytest.raises(ValueError, match="format 2 is that of a newer release"):
        codec.decode(newer_body)
