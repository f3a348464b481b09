"""Reads what a new USSD session needs: the phone's profile and its recent payees."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from kibubu.payments.v1 import payments_pb2
from kibubu.screens.v1 import screens_pb2

from node.ledger import layout
from node.ledger.columns import Column
from node.ledger.records import split_id
from node.ledger.statuses import PaymentKind
from node.ledger.usage import LAST_OUT
from node.payments.plan import derived_id
from node.products.customers.profiles import profile_of
from node.products.customers.registration_state import CustomerStates
from node.service.limits import DIAL_WALK_MAX, LAST_PAYEES_MAX
from node.service.payments.recent_payees import REPEATABLE
from node.service.payments.view import LedgerView, moment_ns
from node.storage.books.payments_made import PaymentMade

_SEND = int(PaymentKind.SEND_MONEY)
_LAST_REFERENCE, _LEDGER = int(Column.LAST_REFERENCE), int(Column.LEDGER)
_UNDONE = (layout.VOIDED, layout.EXPIRED)


class Dials:
    """Reads the profiles and recent payees for a batch of new USSD sessions.

    Payees are included only in the simple case: a short history without stopped or reversed payments. Otherwise the
    edge requests the list when it needs it, and node/service/payments/recent_payees.py builds it.
    """

    def __init__(self, view: LedgerView) -> None:
        self._view, self._states = view, CustomerStates(view)

    def answer(self, phones: Sequence[payments_pb2.Phone], response: screens_pb2.ReadResponse) -> None:
        if not phones:
            return
        store, states, as_of_ns = self._view.store, self._states, moment_ns(self._view)
        found = [states.phone(one.currency, one.msisdn) for one in phones]
        accounts = [one.account for one in found]
        rows = store.applied_table(accounts).tolist()
        states.rows_at_hand = dict(zip(accounts, rows, strict=True))
        heads = [row[_LAST_REFERENCE] if row[LAST_OUT] else 0 for row in rows]
        sends = list(map(_last_sends, store.payments_made(accounts, heads, DIAL_WALK_MAX)))
        asked_back = self._asked_back([one.payment_id for some in sends for one in some or ()])
        for phone, some, row in zip(found, sends, rows, strict=True):
            dial = response.dials.add(profile=profile_of(states, phone, as_of_ns))
            dial.has_payees = some is not None and all(self._add(dial, one, row[_LEDGER], asked_back) for one in some)
            if not dial.has_payees:
                dial.ClearField("payees")

    def _asked_back(self, payment_ids: Sequence[int]) -> set[int]:
        """Return those of the payments that have a reversal or a refund."""
        if not payment_ids:
            return set()
        words = np.array([split_id(derived_id(one, "reversal")) for one in payment_ids], np.uint64).view(np.int64)
        return {payment_ids[at] for at in np.flatnonzero(self._view.store.references(words)).tolist()}

    def _add(self, dial: screens_pb2.Dial, send: PaymentMade, ledger: int, asked_back: set[int]) -> bool:
        """Add the send's payee to the list.

        Return False if the send was undone or the payee's number has changed hands.
        """
        store, parties = self._view.store, self._view.parties
        if send.payment_id in asked_back or (send.was_reserved and store.pending_end(send.reference) in _UNDONE):
            return False
        number = parties.handle_of(send.payee, "msisdn")
        dial.payees.add(
            kind=payments_pb2.PAYMENT_KIND_SEND_MONEY, payee=number, payee_name=parties.name_of(send.payee),
            amount_minor=send.amount_minor, pay_time_ns=send.timestamp_ns,
        )  # fmt: skip
        return parties.account(ledger, "msisdn", number) == send.payee


def _last_sends(history: tuple[list[PaymentMade], int]) -> list[PaymentMade] | None:
    """Return the newest send to each recent payee, or None if the scanned history is too short to tell."""
    payments, unread = history
    seen, sends = set(), []
    for one in payments:
        if one.kind in REPEATABLE and one.payee not in seen:
            seen.add(one.payee)
            if one.kind == _SEND:
                sends.append(one)
    return sends[:LAST_PAYEES_MAX] if not unread or len(sends) >= LAST_PAYEES_MAX else None
