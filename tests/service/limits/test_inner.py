"""Limits that no caller is told of, at each and one above: beyond them the answers stay right and nothing grows."""

import datetime

import numpy as np
import pytest
from kibubu.feed.v1.feed_pb2 import OutboxProgress
from kibubu.raft.v1 import raft_pb2

from node.ledger.documents import BODY_BYTES_MAX
from node.ledger.records import REPLY
from node.outputs.feed import outbox_lease
from node.products.bulk import records, rules
from node.products.bulk.records import StoredRow
from node.service.api_keys import keys
from node.service.rpc import codec
from node.service.settings import revoked_certificates
from node.service.statements import trial_balance
from node.storage.books import day_backfill
from tests.service.api_keys.made import put_key
from tests.service.limits.test_bulk import batch, stub  # noqa: F401 - a fixture
from tests.service.one_node import PIN_KEY, START_NS
from tests.service.settings.test_revoked_certificates import AFTER, BEFORE, withdraw

ABOVE = pytest.mark.parametrize("above", [0, 1])


@ABOVE
async def test_credentials_that_are_remembered(books, monkeypatch, above):
    shown = [put_key(books.node, "shop", [books.people["till"]]) for _ in range(2 + above)]
    monkeypatch.setattr(keys, "CREDENTIALS_REMEMBERED_MAX", 2)
    known = keys.Keys(books.node.store, PIN_KEY, lambda: START_NS)
    for credential in 2 * shown:
        assert known.check(credential).key_id == credential.key_id
        assert 0 < len(known._proofs) <= 2


@ABOVE
async def test_certificates_whose_age_is_remembered(books, monkeypatch, above):
    monkeypatch.setattr(revoked_certificates, "_REMEMBERED_MAX", 2)
    withdraw(books.node, "operator/amina")
    is_refused = revoked_certificates.RefusedCertificates(books.node.store)
    times = (BEFORE, AFTER, BEFORE - datetime.timedelta(hours=1))[: 2 + above]
    pems = {issued: books.authority.issue("operator", "amina", issued).cert.read_bytes() for issued in times}
    for issued in 2 * times:
        caller = {"peer_uri": [b"spiffe://kibubu/operator/amina"], "x509_pem_cert": [pems[issued]]}
        assert is_refused(caller) == (issued != AFTER)
        assert 0 < len(is_refused._issued_s) <= 2


@ABOVE
async def test_rows_of_batches_that_are_remembered(books, stub, monkeypatch, above):  # noqa: F811
    monkeypatch.setattr(records, "BULK_ROWS_REMEMBERED_MAX", 5)
    sizes, known = {"first": 2, "second": 3 + above}, records.Batches(books.node.store, books.view)
    for name, size in sizes.items():
        await stub.SubmitBatch(batch(size, name))
        assert len(known.rows(known.find(name))) == size
    assert list(known._rows) == list(sizes)[above:]
    assert len(known.rows(known.find("first"))) == 2


@ABOVE
def test_the_sum_of_a_batch(above):
    rows = [StoredRow("254712000001", amount, "") for amount in (rules.TOTAL_MINOR_MAX - 1, 1 + above)]
    assert [problem.field for problem in rules.problems_of_all_rows(rows)] == ["rows"] * above


@ABOVE
async def test_ids_in_a_version_of_the_outboxs_progress(books, above):
    """The longest ids that there are, in both lists of a version."""

    def longest(first, count):
        return {f"{number:015d}.{0:07d}.{'x' * 12}" for number in range(first, first + count)}

    most, store = outbox_lease.IDS_IN_VERSION_MAX, books.node.store
    staying, progress = longest(0, 3 * most), outbox_lease.StoredProgress(store)
    for first in (10_000, 20_000):
        waiting = staying | longest(first, most + above)
        versions = progress.versions_for(OutboxProgress(waiting_ids=waiting))
        for body in versions:
            assert len(body) <= BODY_BYTES_MAX
            put = raft_pb2.PutDocument(
                kind=outbox_lease.SMS_OUTBOX.name, key=outbox_lease.PROGRESS_KEY, body=body, author="sms"
            )
            books.node.command(put_document=put)
        assert set(outbox_lease.StoredProgress(store).read().waiting_ids) == waiting
    assert len(versions) == 1 + above


@ABOVE
async def test_parts_of_a_trial_balances_token(books, above):
    token = ",".join(["1:1:1:0:180"] * (trial_balance._PARTS_MAX + above))
    parts = trial_balance.parse_parts(books.node.store, token, 0)
    assert parts is None if above else len(parts) == trial_balance._PARTS_MAX


def test_replies_are_the_same_row_by_row_and_by_columns():
    replies = np.zeros(codec._ROW_BY_ROW_MAX + 1, dtype=REPLY)
    for number, name in enumerate(REPLY.names):
        replies[name] = number + np.arange(len(replies))
    assert codec.result_messages(replies)[:-1] == codec.result_messages(replies[:-1])


@ABOVE
def test_moves_that_are_held_while_a_day_is_made(monkeypatch, above):
    monkeypatch.setattr(day_backfill, "_MOVES_MAX", 3)
    moves = day_backfill._LastMoves()
    for number, account in enumerate((1, 2, 1, 2)[: 3 + above]):
        moves.add([np.roll([[account, number, number]], day_backfill.MOVE_ACCOUNT)])
    assert sum(map(len, moves._parts)) == 3 - above
    assert np.roll(moves.of_each(), -day_backfill.MOVE_ACCOUNT, axis=1)[:, :2].tolist() == [[1, 2], [2, 1 + 2 * above]]
