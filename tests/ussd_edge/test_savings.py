"""Savings from the phone, on the real ledger."""

from __future__ import annotations

from itertools import count

from kibubu.savings.v1.savings_pb2 import Savings

from kibubu_client.country_clock import HOME
from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountFlag
from node.outputs.feed.events import FeedReader
from node.products.savings.jobs import daily_run
from tests.service.one_node import PIN
from tests.service.products.savings.bank import offer
from tests.ussd_edge.sms.events import STYLE, WORDS_OF
from tests.ussd_edge.wires import AfricasTalking, Arkesel
from ussd_edge.catalogues import load_words
from ussd_edge.menu.save_and_borrow import _balances
from ussd_edge.sms.formatting import SmsFormatters
from ussd_edge.sms.messages import messages_of

_SESSIONS = count()


async def dial(edge, keys: str = "") -> str:
    phone = Arkesel(session=f"savings{next(_SESSIONS)}", msisdn="254712000001")
    shown = await phone.dial(edge)
    for key in keys.replace("PIN", PIN).split():
        shown = await phone.type(edge, key)
    return shown.text


async def test_savings_are_not_offered_without_terms(streets):
    streets.town.connect_partner()
    async with streets.edge() as edge:
        assert "Save and borrow" not in await dial(edge, "98")
        assert "not available" in await dial(edge, "21 1 1")


async def test_customer_saves_locks_and_withdraws(streets):
    town = streets.town
    town.connect_partner()
    offer(town.node)
    first, run = town.node.store.applied_position + 1, daily_run(town.leader.view, town.leader.admission)
    await run.poll()
    async with streets.edge() as edge:
        for keys, text in (
            ("21", "1 Savings\n0 Back"),
            ("21 1 1 500", "Choose Open savings first"),
            ("21 1 6", "Open savings with Demo Bank?"),
            ("21 1 6 1111", "Wrong PIN"),
            ("21 1 6 PIN", "is open"),
            ("21 1 1 3,000 PIN", "KES 3,000.00 moved to savings."),
            ("21 1 2 4000 PIN", "have 3,000.00"),
            ("21 1 2 1000 PIN", "KES 1,000.00 moved to your wallet. Balance 8,000.00"),
            ("21 1 4 1", "10 days: 18%\n90 days: 20%"),
            ("21 1 4 1 11", "Choose a number from the list.\n10 days"),
            ("21 1 4 1 11 90 5000", "Lock for 90 days"),
            ("21 1 4 1 10 5000", "Lock for 10 days at 18% a year"),
            ("21 1 4 1 10 5000 PIN", "Your lock ends on"),
            ("21 1 4 2 700 PIN", "moved to locked savings"),
            ("21 1 5 1", "3.33% a year on the part above 20,000.00"),
            ("21 1 5 2 PIN", "You have declined interest."),
            ("21 1 4 3 PIN", "Savings: KES 2,000.00.\nLocked: 700.00 of 5,000.00"),
            ("9 1 PIN", "+1,000.00 Savings"),
        ):
            town.leader.now_ns += 3_600 * 10**9 // 6
            assert text in await dial(edge, keys), keys
    town.leader.now_ns = HOME.midnight_ns(town.leader.now_ns, 3)
    await run.poll()
    store, writers = town.node.store, SmsFormatters(WORDS_OF, STYLE)
    page = FeedReader(store, town.leader.view).read(
        first, 0, store.applied_position, payments=True, transfers=False, notices=True
    )
    texts = [sms.text for event in page.events for sms in messages_of(event, writers)]
    expected = (
        "account is open", "to savings. Saved: Ksh3,000.00", "from savings. Saved: Ksh2,000.00", "target of",
        "locked. Locked in all: Ksh700.00", "no longer earn", "released early", "Ksh700.00 is now in your savings",
    )  # fmt: skip
    assert [(part, text) for part, text in zip(expected, texts, strict=True) if part not in text] == []


async def test_frozen_recipient_can_dispute_a_reversal(streets):
    async with streets.edge() as edge:
        for session, keys in enumerate([("1", "0712000002", "500", PIN), ("9", "2", "1", PIN)]):
            await AfricasTalking(session=str(session)).journey(edge, *keys)
        freeze = {"account_number": streets.town.people["otieno"], "add": AccountFlag.FROZEN}
        streets.town.node.command(change_flags=freeze)
        shown = await AfricasTalking(msisdn="254712000002").journey(edge, "9", "2", "1", "2")
    assert shown.text.startswith("You disputed the reversal.")


def test_a_hold_does_not_hide_that_interest_was_declined():
    held = Savings(savings_account=1, balance_minor=100, release_time_ns=0, reserved_minor=100, declines_interest=True)
    lines = _balances(load_words(CURRENCIES["KES"])["en"], held)
    assert lines[1:] == ["Another 1.00 is on hold.", "You have declined interest."]
