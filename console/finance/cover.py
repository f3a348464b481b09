"""This module compares today's e-money with the money at the banks and partners, and explains the difference.

An item's amount is its effect on the surplus. A payment that is in several queues counts once, and money that is only
reserved or in suspense explains nothing, because it is on both sides.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.rails.v1 import reconciliation_pb2

from console.finance.balances import BalanceRow, obligation_of
from console.finance.bank.coverage import BankPosition
from console.finance.bank.matches import Matches
from console.finance.bank.matching import Item
from console.languages import N_

PAGES_MAX = 50  # of each queue; beyond that, the answer is marked as incomplete
# The effect of an ended payment that the partner has since contradicted
_SIGNS = {pb.STATE_SETTLED: 1, pb.STATE_REVERSED: 1, pb.STATE_FAILED: -1}


class Part(NamedTuple):
    title: str
    path: str  # of the page that lists its items, if there is one
    amount_minor: int
    items: int = 0  # their number, if it is known


@dataclass(frozen=True, slots=True)
class Cover:
    held_minor: int
    owed_minor: int
    parts: list[Part]  # they add up to the surplus
    neutral: list[Part]  # open items that do not change it
    is_complete: bool


class Queues:
    """The open items of one currency's partners."""

    def __init__(self, ask: Callable[[Any], Any], letters: str) -> None:
        self._ask, self.is_complete = ask, True
        self.partners = ask(pb.ListPartnersRequest(currency=letters)).partners
        self.differences = [*self._all(reconciliation_pb2.ListDifferencesRequest(currency=letters), "differences")]
        self.incoming = [*self._all(pb.ListIncomingPaymentsRequest(currency=letters, only_review=True), "payments")]
        outgoing = self._all(pb.ListOutgoingPaymentsRequest(only_review=True), "payments")
        self.outgoing = [one for one in outgoing if one.currency == letters]

    def _all(self, request: Any, field: str) -> Iterator[Any]:
        for _ in range(PAGES_MAX):
            yield from getattr(page := self._ask(request), field)
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token
        self.is_complete = False

    def parts(self) -> list[Part]:
        """Return why the partners hold more or less than the ledger says."""
        differences = [one for one in self.differences if one.mismatch.is_incoming or not one.is_pending]
        ids = {one.mismatch.payment_id for one in differences}
        lacking = {  # A shortfall counts only as far as it exceeds this.
            (one.partner, one.mismatch.reference): min(one.open_minor, 0)
            for one in differences if one.mismatch.is_incoming
        }  # fmt: skip
        effects = {
            (N_("Differences from partners' statements"), "/reconciliation"): [
                (one.partner, one.open_minor if one.mismatch.is_incoming else -one.open_minor) for one in differences
            ],
            (N_("Taken back by partners, and not recovered"), "/incoming"): [
                (one.incoming.partner, -rest) for one in self.incoming
                if one.shortfall_minor and not one.incoming.is_trust_deposit
                if (rest := one.shortfall_minor + lacking.pop((one.incoming.partner, one.incoming.reference), 0)) > 0
            ],
            (N_("Ended payments that a partner contradicts"), "/outgoing"): [
                (one.partner, _SIGNS[one.state] * (one.amount_minor - one.discount_minor)) for one in self.outgoing
                if one.state in _SIGNS and one.payment_id.hex() not in ids
            ],
        }  # fmt: skip
        explained = Counter[str]()
        for partner, minor in (one for own in effects.values() for one in own):
            explained[partner] += minor
        # A higher reported balance may only precede the latest payments, so it never counts as cover.
        missing = [
            minor for one in self.partners
            if one.report_time_ns and (minor := one.reported_minor - one.prepaid_minor - explained[one.partner]) < 0
        ]  # fmt: skip
        return [
            *(_part(*names, [minor for _, minor in own]) for names, own in effects.items()),
            _part(N_("Unexplained, in partners' reported balances"), "/partners", missing),
        ]


def _part(title: str, path: str, amounts_minor: Sequence[int]) -> Part:
    return Part(title, path, sum(amounts_minor), len(amounts_minor))


def cover_of(
    position: BankPosition, rows: Sequence[BalanceRow], matches: Matches, entries: Sequence[Item], queues: Queues
) -> Cover:
    """`rows` are today's balances, and `entries` the unmatched ledger entries."""
    owed, of_partners, (count, lines_minor) = obligation_of(rows), queues.parts(), matches.open_lines_total()
    # Without this, a prepayment would count both at the bank and at the partner, and could hide a shortage.
    leaving = _part(N_("Redeemed or prepaid, and not yet debited by the bank"), "", matches.not_debited(entries))
    held_minor = position.total_minor + owed.partners_minor + sum(one.amount_minor for one in (leaving, *of_partners))
    parts = [
        Part(N_("Unmatched bank lines"), "", lines_minor, count),
        _part(N_("Unmatched ledger entries"), "", [-one.amount_minor for one in entries]),
        leaving,
        Part(N_("Written off so far"), "/trust/adjustments", matches.totals()[0]),
        Part(N_("Expenses not covered by fees"), "/books", -owed.overdrawn_minor),
        Part(N_("Owed by the savings bank"), "", min(owed.to_savings_bank_minor, 0)),
        *of_partners,
    ]
    rest = Part(
        N_("Unexplained, at the banks"), "", held_minor - owed.total_minor - sum(one.amount_minor for one in parts)
    )
    reserved = [one.amount_minor for one in queues.outgoing if one.state not in _SIGNS]
    debits = [one.shortfall_minor for one in queues.incoming if one.incoming.is_trust_deposit and one.shortfall_minor]
    neutral = [
        Part(N_("Suspense account"), "/suspense", sum(one.closing_minor for one in rows if one.handle == "suspense")),
        _part(N_("Reserved for payments in review"), "/outgoing", reserved),
        _part(N_("Notified bank debits, which count once a statement has them"), "/incoming", debits),
    ]
    parts, neutral = ([one for one in own if one.amount_minor or one.items] for own in (parts, neutral))
    return Cover(held_minor, owed.total_minor, [*parts, rest], neutral, queues.is_complete and not position.gaps)
