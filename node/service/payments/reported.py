"""Counts the customers who have reported each recipient, for the protection rules and the fraud model.

The counts are derived from the open and upheld reports of 30 days, and exist only in memory. Every node keeps them up
to date, so a new leader already has them. Numbers that are not the ledger's own accounts are kept only as hashes.
"""

from __future__ import annotations

import asyncio
import heapq
import logging
from collections import Counter

from kibubu.fraud_reports.v1.fraud_reports_pb2 import REPORT_STATE_OPEN, REPORT_STATE_UPHELD

from node.ledger.columns import AccountKind, Column
from node.payments.fast_path import PAYEE
from node.payments.kinds import KindTerms
from node.protection import REPORTS_COUNT_NS
from node.service.payments.fast_path.batch import FastBatch
from node.service.payments.fraud_reports import REGISTER, REGISTER_KEY, REPORT, FraudReport
from node.service.payments.history import PaymentHistory, reference_text, terms_in
from node.service.payments.order import Order
from node.service.payments.parties import OutsideParty, outside_party
from node.service.payments.payer_history import destination_identity
from node.storage.archive.catalog import ArchiveError
from node.storage.books.ledger_store import LedgerStore

_log = logging.getLogger("kibubu.service")
POLL_S = 5.0
REPORTS_IN_STEP_MAX = 8  # so that reading a month of reports after a restart delays no payment for long


class ReportedRecipients:
    """Get it with `view.cached(ReportedRecipients)`. It is false while nobody is reported."""

    def __init__(self, store: LedgerStore) -> None:
        self._store = store
        self._seen = -1
        self._version = REGISTER.version(store, REGISTER_KEY)  # Later versions name the reports that have changed.
        self._older = REGISTER.read_or_empty(store, REGISTER_KEY).last  # This report and those before it are unread.
        self._reporters: dict[int, Counter[int]] = {}  # by recipient: how many reports each reporter has made
        self._counted: dict[int, tuple[int, set[int]]] = {}  # by report: its reporter and its recipients
        self._expiries: list[tuple[int, int]] = []  # a heap of times and reports

    def __bool__(self) -> bool:
        return bool(self._reporters)

    def of_order(self, order: Order) -> int:
        payee = order.promise.quote.payee_account if order.promise.quote is not None else order.payee_account
        key = self._key(order.terms, payee, order.promise.outside, order.reference.decode(errors="replace"))
        return len(self._reporters.get(key, ()))

    def of_accounts(self, accounts: list[int]) -> dict[int, int]:
        """Return the counts above 0, by the index of the account."""
        return {at: len(self._reporters[one]) for at, one in enumerate(accounts) if one in self._reporters}

    def rows_in(self, fast: FastBatch) -> list[int]:
        """Return the rows whose recipient is reported. For airtime, the payee's name is the phone number."""
        known, payees = self._reporters, zip(fast.rows[:, PAYEE].tolist(), fast.payee_names, strict=True)
        return [
            row
            for row, (payee, name) in enumerate(payees)
            if (payee in known or -payee in known or hash(("", name)) in known) and self.of_order(fast.order(row))
        ]

    async def catch_up(self, now_ns: int) -> None:
        while not self.update(now_ns):
            await asyncio.sleep(0)

    def update(self, now_ns: int) -> bool:
        """Forget expired reports, read some new or decided ones, and return whether none is left to read."""
        while self._expiries and self._expiries[0][0] <= now_ns:
            self._forget(heapq.heappop(self._expiries)[1])
        seen = self._store.kind_version(REGISTER.name)
        for _ in range(REPORTS_IN_STEP_MAX):
            try:
                if self._seen == seen or not self._read_next(now_ns):
                    self._seen = seen
                    return True
            except ArchiveError:  # Payments must go on without the archive.
                _log.error("a fraud report cannot be read from the archive, and is not counted until the node restarts")
        return False

    def _read_next(self, now_ns: int) -> bool:
        if self._version < REGISTER.version(self._store, REGISTER_KEY):
            self._version += 1
            self._count(REGISTER.at(self._store, REGISTER_KEY, self._version).value.changed, now_ns)
        elif self._older:
            self._older -= 1
            if not self._count(self._older + 1, now_ns):
                self._older = 0
        else:
            return False
        return True

    def _count(self, number: int, now_ns: int) -> bool:
        """Count a report in its present state. Return False if it is too old."""
        self._forget(number)
        report = REPORT.read_or_empty(self._store, number)
        is_credible = report.state == REPORT_STATE_UPHELD or (
            report.state == REPORT_STATE_OPEN and not report.is_limited
        )
        if (until_ns := report.time_ns + REPORTS_COUNT_NS) > now_ns and is_credible:
            self._counted[number] = report.account, (recipients := self._recipients(report))
            heapq.heappush(self._expiries, (until_ns, number))
            for key in recipients:
                self._reporters.setdefault(key, Counter())[report.account] += 1
        return until_ns > now_ns

    def _forget(self, number: int) -> None:
        reporter, recipients = self._counted.pop(number, (0, set[int]()))
        for key in recipients:
            self._reporters[key] -= Counter([reporter])
            if not self._reporters[key]:
                del self._reporters[key]

    def _recipients(self, report: FraudReport) -> set[int]:
        """Return the report's keys. A paybill's negated account is added, so that `rows_in` looks at its payments."""
        keys, history = set(), PaymentHistory(self._store)
        for stored in map(history.paid_out, filter(None, [history.payment(int(one, 16)) for one in report.payments])):
            payee, terms = history.received(stored).account, terms_in(stored)
            kind = self._store.columns[payee, Column.KIND]
            if kind != AccountKind.AGENT and payee not in report.spared:
                keys.add(self._key(terms, payee, outside_party(self._store, stored), reference_text(stored)))
                if kind == AccountKind.PAYBILL:
                    keys.add(-payee)
        return keys

    def _key(self, terms: KindTerms, payee: int, outside: OutsideParty | None, reference: str) -> int:
        """Identify the recipient. One account stands for all who are paid through a partner or at a paybill."""
        if terms.ends_abroad:
            return payee
        if terms.reference_is_payee:
            return hash(destination_identity(outside, reference))
        if reference and self._store.columns[payee, Column.KIND] == AccountKind.PAYBILL:
            return hash((payee, reference.casefold()))
        return payee
