"""What a grown country has after ten years fits: a million payments a day, each at worst an entry of its own with four
transfers. The disk is no fixed limit: see test_free_space.py."""

from __future__ import annotations

from datetime import date

import pytest

from node.ledger.commands import ACCOUNTS_MAX
from node.ledger.entry import BATCH_PAYMENTS_MAX, PAYMENT_TICK_NS
from node.ledger.records import OFFSET_BITS, reference_of
from node.ledger.usage import AMOUNT_MAX, DAY_MAX, SIM_SHIFT
from node.payments.receipts import YEAR_FIRST, YEARS, parse_receipt, unkeyed_receipt
from node.storage.books.id_runs import CHUNK_IDS, GROWN_IDS_MAX

DAYS = 3_653
PAYMENTS = 1_000_000 * DAYS
DAY_NS = 86_400 * 10**9


@pytest.mark.parametrize(
    ("limit", "needed"),
    [
        pytest.param(1 << (63 - OFFSET_BITS), PAYMENTS, id="positions in a reference"),
        pytest.param(DAY_NS // PAYMENT_TICK_NS, 1_000_000, id="receipts of a day"),
        pytest.param(ACCOUNTS_MAX, 10_000_000 + 20_000 * DAYS, id="account rows, 20,000 new ones a day"),
        pytest.param(DAY_MAX, (date(2036, 12, 31) - date(1970, 1, 1)).days, id="days in an account's row"),
        pytest.param((1 << (63 - SIM_SHIFT)) * 10**9, DAY_NS * 366 * 67, id="seconds in an account's row"),
        pytest.param(AMOUNT_MAX, 10**12, id="minor units that one account moves in a month"),
        pytest.param((1 << 63) - 1, PAYMENTS * 10**9, id="minor units that an account has ever moved"),
        pytest.param((1 << 63) - 1, DAY_NS * 366 * 67, id="nanoseconds since 1970"),
        pytest.param(0xFFFF_FFFE, GROWN_IDS_MAX // CHUNK_IDS + 1, id="chunks of a run of ids"),
        pytest.param(YEAR_FIRST + len(YEARS), 2037, id="years in a receipt"),
    ],
)
def test_no_fixed_limit_is_met(limit: int, needed: int) -> None:
    assert limit > needed


def test_a_payment_of_then_has_a_reference_and_a_receipt() -> None:
    then_ns = DAY_NS * 365 * 67
    assert reference_of(PAYMENTS, BATCH_PAYMENTS_MAX) >> OFFSET_BITS == PAYMENTS
    place = parse_receipt(unkeyed_receipt(PAYMENTS, 7, then_ns, 404))
    assert place is not None
    assert (place.first_position_from(PAYMENTS - 1_000_000), place.offset) == (PAYMENTS, 7)
