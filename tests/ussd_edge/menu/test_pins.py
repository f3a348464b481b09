"""What the screens say about PINs is what the ledger does."""

from __future__ import annotations

from node.service import limits
from tests.ussd_edge.phone import SmallLedger, screen


def test_who_cancels_a_reset_reads_first_for_how_long_that_bars_the_next() -> None:
    for inputs in (["17"], ["9", "8", "1"]):
        text = screen(inputs, SmallLedger()).text
        assert f"For the next {limits.RESET_BARRED_DAYS} days, only customer care can reset your PIN.\n1 Yes" in text
