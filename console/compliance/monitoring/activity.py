"""This module defines what the rules work on: movements from the change feed, and each account's recent activity.

Every list has a maximum length, so the state grows only with the number of accounts. It holds no name, phone number or
ID number. It is stored by position, so a new field goes at the end and needs a default.
"""

from __future__ import annotations

from collections.abc import Iterable
from operator import itemgetter
from typing import NamedTuple

import msgspec
from kibubu.feed.v1 import feed_pb2 as feed
from kibubu.payments.v1 import payments_pb2 as payments

from console.compliance.monitoring.thresholds import ENTRIES_MAX
from console.feed_rows import payments_in
from console.index.tables import place_of

# A payment: its time in seconds, amount in minor units, other party, and place in the search index.
Entry = tuple[int, int, int, int]
# An agent's deposit whose money is being followed. It begins like an Entry, whose other party is the agent. Then come
# the person who received the deposit, and the places of the payments that have carried the money since.
Deposit = tuple[int, int, int, int, int, tuple[int, ...]]
TIME, AMOUNT, OTHER, PLACE = range(4)
DONE, HELD, RELEASED = feed.PAYMENT_STATE_DONE, feed.PAYMENT_STATE_HELD, feed.PAYMENT_STATE_RELEASED
_MOVES_OR_RESERVES = frozenset({DONE, HELD, RELEASED, feed.PAYMENT_STATE_CANCELLED, feed.PAYMENT_STATE_EXPIRED})
# These kinds only move money between a customer's wallet, savings and overdraft.
OWN_MOVES = frozenset({
    payments.PAYMENT_KIND_SAVE, payments.PAYMENT_KIND_WITHDRAW_SAVINGS,
    payments.PAYMENT_KIND_LOCK_SAVINGS, payments.PAYMENT_KIND_OVERDRAFT_REPAYMENT,
})  # fmt: skip
decode_entries = msgspec.msgpack.Decoder(list[Entry]).decode
decode_deposits = msgspec.msgpack.Decoder(list[Deposit]).decode


def encoded(entries: list[Entry] | list[Deposit]) -> msgspec.Raw:
    return msgspec.Raw(msgspec.msgpack.encode(entries))


class Activity(msgspec.Struct, array_like=True, gc=False):
    """An account's recent payments. The lists about cash stay encoded, because most payments do not need them."""

    # --- the account ---
    kind: int = 0  # an AccountKind, or 0 for an account of the operator
    ledger: int = 0
    owner: int = 0  # the lowest account with the same ID document and currency, which stands for the person
    limit_minor: int = 0  # the largest payment that the KYC tier allows; 0 = no limit
    created_s: int = 0
    looked_up_s: int = 0  # when the fields above were read from the ledger
    restores: int = 0  # how many restores of the ledger this record has taken into account
    last_paid_s: int = 0
    woke_s: int = 0  # the first payment after a dormant period, while the payments that follow it are being summed
    idle_days: int = 0  # the length of that period
    since_waking: list[Entry] = []
    held: list[Entry] = []
    # --- the person or agent, in the record of `owner` ---
    lines: list[int] = []  # the person's other accounts
    alerted_s: dict[str, int] = {}  # by rule
    near_limit_in: list[Entry] = []
    near_limit_out: list[Entry] = []
    received: list[Entry] = []
    sent: list[Entry] = []
    cash_in: msgspec.Raw = encoded([])  # a list[Entry], of the current day
    cash_out: msgspec.Raw = encoded([])
    cash_reported: list[int] = []  # the places in those two lists that an alert has named
    deposits: list[Deposit] = []  # for a person, those whose money they hold
    # For an agent, a list[Deposit] of those that were withdrawn again. The other party paid the cash out.
    returned: msgspec.Raw = encoded([])
    deposits_by_day: dict[int, int] = {}  # how many an agent has made

    def forget_from(self, place: int) -> None:
        """Remove the payments that a restore has lost, and have the account looked up again."""
        self.looked_up_s = 0
        cash_in, cash_out = decode_entries(self.cash_in), decode_entries(self.cash_out)
        returned = decode_deposits(self.returned)
        for entries in (
            self.since_waking, self.held, self.near_limit_in, self.near_limit_out, self.received, self.sent,
            cash_in, cash_out,
        ):  # fmt: skip
            entries[:] = [one for one in entries if one[PLACE] < place]
        for deposits in (self.deposits, returned):
            deposits[:] = [one for one in deposits if max((one[3], *one[5])) < place]
        self.cash_in, self.cash_out, self.returned = encoded(cash_in), encoded(cash_out), encoded(returned)
        self.cash_reported = [one for one in self.cash_reported if one < place]


def expire(entries: list[Entry] | list[Deposit], since_s: int) -> None:
    """Remove what happened before `since_s` from a list in order of time."""
    while entries and entries[0][0] < since_s:
        del entries[0]


def remember(entries: list[Entry], entry: Entry, since_s: int, count_max: int = ENTRIES_MAX) -> None:
    """Append a payment. A full list drops its smallest, so that tiny payments cannot push out the evidence."""
    expire(entries, since_s)
    entries.append(entry)
    if len(entries) > count_max:
        entries.remove(min(entries, key=itemgetter(AMOUNT)))


def take_back(entries: list[Entry], other: int, amount_minor: int) -> None:
    """Deduct returned money from the latest payment with that party and amount, or else the latest that is larger."""
    fitting = [at for at, one in enumerate(entries) if one[OTHER] == other and one[AMOUNT] >= amount_minor]
    if exact := [at for at in fitting if entries[at][AMOUNT] == amount_minor]:
        del entries[exact[-1]]
    elif fitting:
        time_s, paid_minor, _, place = entries[fitting[-1]]
        entries[fitting[-1]] = time_s, paid_minor - amount_minor, other, place


def total_minor(entries: list[Entry] | list[Deposit]) -> int:
    return sum(map(itemgetter(AMOUNT), entries))


class Movement(NamedTuple):
    """A payment that was made or held, or the end of a hold."""

    time_s: int
    place: int  # of this event
    kind: int
    payer: int
    payee: int
    amount_minor: int
    payee_minor: int  # differs from the amount if the payee has another currency
    state: int = DONE
    held_position: int = 0  # for the end of a hold, the log position of the payment
    is_reversed: bool = False  # a partner has taken back a delivery that it had confirmed


def movements_in(pages: Iterable[feed.FollowResponse]) -> list[Movement]:
    """Return the movements, without refused and repeated payments."""
    found = []
    for one in payments_in(pages):
        payer, payee, amount_minor = one.payer_account, one.payee_account, one.amount_minor
        if one.state in _MOVES_OR_RESERVES and one.kind not in OWN_MOVES and amount_minor and payer and payee:
            payee_minor = amount_minor if one.payee_currency in ("", one.currency) else one.payee_amount_minor
            found.append(Movement(
                one.timestamp_ns // 10**9, place_of(one.position, one.offset), one.kind, payer, payee, amount_minor,
                payee_minor, one.state, one.payment_position, one.is_reversed,
            ))  # fmt: skip
    return found
