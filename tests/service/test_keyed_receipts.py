"""Keyed receipts are unique at any rate of entries, cannot be predicted, and lead back to their payments."""

from __future__ import annotations

import re
from contextlib import closing
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path

import numpy as np
import pytest

from kibubu_client.currencies import CURRENCIES
from node.consensus.contract import LogEntry
from node.ledger import ruleset
from node.ledger.entry import BATCH_PAYMENTS_MAX, PAYMENT_TICK_NS, encode_entry, timestamp_of
from node.ledger.generation import Generation, entry_of
from node.ledger.history import Document
from node.ledger.records import PAYMENT
from node.payments.receipts import CODES, KEY, KIND, POSITIONS, Receipts, key_body, parse_receipt, unkeyed_receipt
from node.service.payments.history import receipt_text
from node.storage.books.ledger_store import LedgerStore
from tests.service.one_node import START_NS, OneNode

DAY_NS = 86_400 * 10**9
GRAMMAR = re.compile(r"[A-Z][A-X][1-9A-V][0-9A-Z]{7}")


def keyed(key: bytes = b"k", position: int = 5, unkeyed_from: int = 1, generations: tuple = ()) -> Receipts:
    return Receipts(Document(KIND, KEY, 1, key_body(key, unkeyed_from), "kibubu", position, START_NS), generations)


def write(store: LedgerStore, stamp_ns: int, count: int, ledger: int = 404) -> dict[str, tuple[int, int]]:
    """Apply an entry of payment records, and return their places by receipt."""
    records, position = np.zeros(count, PAYMENT), store.applied_position + 1
    records["id_hi"], records["id_lo"], records["ledger"] = position, np.arange(count), ledger
    (result,) = store.apply([LogEntry(position, 1, encode_entry(stamp_ns, payments=records.tobytes()))])
    receipts = store.receipts.of_all(position, np.arange(count), result.timestamp_ns, [ledger] * count)
    return {receipt.decode(): (position, offset) for offset, receipt in enumerate(receipts)}


def places_of(store: LedgerStore, receipt: str) -> set[tuple[int, int]]:
    place = parse_receipt(receipt)
    assert place is not None
    return {(one.position, one.offset) for one in store.payments_at(place) if receipt_text(store, one) == receipt}


def test_receipts_resolve_across_an_upgrade_midnight_a_restore_and_a_restart(tmp_path: Path) -> None:
    node, random = OneNode(tmp_path), np.random.default_rng(7)
    store, given, made = node.store, write(node.store, START_NS, 30), 30
    assert list(given) == [unkeyed_receipt(1, offset, START_NS, 404) for offset in range(30)]
    node.put_rules()
    midnight_ns = START_NS + 15 * 3_600 * 10**9
    for stamp_ns in (START_NS, 0, midnight_ns - 100_000, START_NS + 3 * DAY_NS):  # 0: the clock has gone back
        for count in random.integers(1, 60, 6).tolist():
            given |= write(store, stamp_ns, count, int(random.choice([404, 646, 936])))
            store.apply([LogEntry(store.applied_position + 1, 1, b"")])
            made += count
    generation = Generation(store.last_timestamp_ns // 10**9 + 1, "0123456789abcdef", store.applied_position)
    store.apply([LogEntry(generation.position, 1, entry_of(generation))])
    given |= write(store, store.last_timestamp_ns + 2 * 10**9, 40)
    assert len(given) == made + 40
    assert all(GRAMMAR.fullmatch(receipt) for receipt in given)
    config = store._config
    store.close()
    with closing(LedgerStore(tmp_path, config)) as reopened:
        assert {receipt: places_of(reopened, receipt) for receipt in given} == {r: {p} for r, p in given.items()}


def test_full_entries_with_one_stamp_share_no_receipt(node: OneNode) -> None:
    node.put_rules()
    entries = [write(node.store, START_NS, BATCH_PAYMENTS_MAX) for _ in range(3)]
    assert len({receipt for entry in entries for receipt in entry}) == 3 * BATCH_PAYMENTS_MAX
    for receipt, place in (min(entries[1].items(), key=lambda one: one[1]), entries[1].popitem()):
        assert places_of(node.store, receipt) == {place}


def test_earlier_rules_keep_their_timestamps() -> None:
    entry = encode_entry(0, payments=bytes(3 * PAYMENT.itemsize))
    assert timestamp_of(entry, 50, ruleset.RELATIONS) == 51
    assert timestamp_of(entry, 50, ruleset.SAFEGUARDS) == 50 + 3 * PAYMENT_TICK_NS


def test_thousands_of_entries_a_second_repeat_no_receipt_within_a_date() -> None:
    """Unkeyed receipts came again every POSITIONS entries."""
    receipts, step_ns = keyed(), POSITIONS * 10**9 // 8_000
    made = [receipts.of(9 + turn * POSITIONS, 0, START_NS + DAY_NS + turn * step_ns, 404) for turn in range(11)]
    assert (len(set(made)), len({one[:3] for one in made})) == (11, 1)
    first_ns, last_ns = parse_receipt(made[0]).span_ns
    assert last_ns - first_ns < CODES * PAYMENT_TICK_NS


def test_codes_depend_on_the_key_and_follow_no_step() -> None:
    offsets = np.arange(1_000)
    one, other = (keyed(key).of_all(9, offsets, START_NS, [404] * 1_000) for key in (b"one", b"other"))
    assert not set(one) & set(other)
    assert len({(int(b[3:], 36) - int(a[3:], 36)) % CODES for a, b in pairwise(one)}) == 999


def test_stored_payments_keep_their_receipts_in_later_releases() -> None:
    assert keyed().of(9, 3, START_NS, 404) == "UKO05ZVSLV"
    assert keyed().of(5, 3, START_NS, 404) == "UKOGUFXN3B"


@pytest.mark.parametrize("position", [4, POSITIONS // 2 + 1])
@pytest.mark.parametrize("count", [3, 200])
def test_arrays_give_the_same_receipts_as_single_calls(position: int, count: int) -> None:
    receipts, late_ns = keyed(position=POSITIONS // 2), START_NS + 15 * 3_600 * 10**9
    for ledgers in ([566] * count, [(404, 646, 936)[at % 3] for at in range(count)]):
        singly = [receipts.of(position, at, late_ns, ledger).encode() for at, ledger in enumerate(ledgers)]
        assert receipts.of_all(position, np.arange(count), late_ns, ledgers) == singly


@pytest.mark.parametrize("was_restored", [False, True])
def test_no_keyed_receipt_equals_an_unkeyed_one_of_the_same_date(was_restored: bool) -> None:
    generations = (Generation(START_NS // 10**9 - 60, "0123456789abcdef", form=1),) * was_restored
    first = generations[0].position if was_restored else 1
    last = first + POSITIONS // 2
    receipts = keyed(position=last, unkeyed_from=first, generations=generations)
    made = [receipts.of(last + 1, offset, START_NS + 10**9, 404) for offset in range(500)]
    for receipt in made:
        place = parse_receipt(receipt)
        position = place.first_position_from(first)
        assert position > last or receipts.of(position, place.offset, START_NS, 404) != receipt
    assert {one[1] for one in made} == {"K", "W"}
    assert {receipts.of(last + 9, offset, START_NS + DAY_NS, 404)[1] for offset in range(500)} == {"K"}


def test_restore_changes_the_month_letter_for_the_rest_of_its_date() -> None:
    generation = Generation(START_NS // 10**9 + 60, "0123456789abcdef", 9)
    receipts = keyed(generations=(generation,))
    assert receipts.of(9, 0, START_NS, 404) == keyed().of(9, 0, START_NS, 404)
    assert [receipts.of(generation.position + 1, 0, START_NS + days * DAY_NS, 404)[1] for days in (0, 1)] == ["W", "K"]


@pytest.mark.parametrize("currency", CURRENCIES.values(), ids=CURRENCIES)
def test_date_changes_at_the_midnight_of_the_currency(currency) -> None:
    midnight_ns = (int(datetime(2027, 1, 1, tzinfo=UTC).timestamp()) - currency.clock.offset_s) * 10**9
    receipts = keyed()
    assert [receipts.of(9, 0, midnight_ns + ns, currency.number)[:3] for ns in (-1, 0)] == ["ULV", "VA1"]
