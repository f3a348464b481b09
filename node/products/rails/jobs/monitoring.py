"""Tracks each partner's balance, and reports balances, queues and the money in suspense to Prometheus.

A balance is known from the ledger, and as the partner last reported it. Only the leader reports the metrics.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from kibubu.rails.v1 import rails_pb2 as pb
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from node.products.rails import terms
from node.products.rails.jobs.engine import OutgoingEngine
from node.products.rails.records.incoming import open_reviews
from node.products.rails.records.outgoing import OutgoingState
from node.products.rails.terms import Plan
from node.service.payments.view import LedgerView
from node.service.product import NodeParts
from node.service.records.codecs import NUMBER_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, never
from node.service.records.transaction import Transaction
from node.storage.books.ledger_store import LedgerStore

_PENDING = (OutgoingState.RESERVED, OutgoingState.SENDING, OutgoingState.ACCEPTED, OutgoingState.NEEDS_REVIEW)
BALANCE_REFRESH_NS = 900 * 10**9  # An unchanged balance is written again only after this time.


class RailsMetrics(Collector):
    def __init__(self, parts: NodeParts) -> None:
        self._engine, self._view, self._guard = parts.shared(OutgoingEngine), parts.view, parts.guard

    def collect(self) -> Iterator[Metric]:
        pending = GaugeMetricFamily(
            "kibubu_outgoing_payments", "Outgoing payments that are pending, by state", labels=["partner", "state"]
        )
        oldest = GaugeMetricFamily(
            "kibubu_outgoing_oldest_seconds", "Age of the oldest pending outgoing payment", labels=["partner"]
        )
        prepaid = GaugeMetricFamily(
            "kibubu_partner_prepaid_minor",
            "Prepaid balance with a partner, less what is reserved",
            labels=["partner", "currency"],
        )
        low = GaugeMetricFamily(
            "kibubu_partner_prepaid_low_minor",
            "Prepaid balance below which a partner needs a top-up",
            labels=["partner", "currency"],
        )
        full = GaugeMetricFamily(
            "kibubu_partner_backlog_full",
            "1 while a partner's backlog causes new payments to be refused",
            labels=["partner", "currency"],
        )
        incoming = GaugeMetricFamily(
            "kibubu_incoming_review_payments",
            "Incoming payments that are overdue or were taken back",
            labels=["currency"],
        )
        suspense = GaugeMetricFamily(
            "kibubu_suspense_minor", "Incoming money that staff have yet to allocate", labels=["currency"]
        )
        if self._guard.is_ready():
            reviews = Counter(one.currency for _, one in open_reviews(self._view.store))
            for currency in (one.letters for one in self._view.store.currencies):
                if account := terms.system_account(self._view.store, currency, terms.SUSPENSE):
                    suspense.add_metric([currency], -terms.prepaid_minor(self._view.store, account))
                if account or reviews[currency]:
                    incoming.add_metric([currency], reviews[currency])
            now_ns = self._view.time_ns()
            self._add_queues(pending, oldest, self._add_balances(prepaid, low, full, now_ns), now_ns)
        yield from (pending, oldest, prepaid, low, full, incoming, suspense)

    def _add_balances(
        self, prepaid: GaugeMetricFamily, low: GaugeMetricFamily, full: GaugeMetricFamily, now_ns: int
    ) -> set[str]:
        """Add the balances of the configured partners, and return their names."""
        store, names = self._view.store, set[str]()
        for plan in filter(None, (self._engine.routes.in_force(one.letters, now_ns) for one in store.currencies)):
            names.update(plan.partners)
            for name, partner in plan.partners.items():
                if account := terms.partner_account(store, plan.currency, name):
                    full.add_metric([name, plan.currency], self._engine.routes.is_full(partner, account))
                    prepaid.add_metric([name, plan.currency], terms.prepaid_minor(store, account))
                    # A settlement account may be negative.
                    if partner.balance_low_minor or name in plan.airtime.values():
                        low.add_metric([name, plan.currency], partner.balance_low_minor)
        return names

    def _add_queues(self, pending: GaugeMetricFamily, oldest: GaugeMetricFamily, names: set[str], now_ns: int) -> None:
        tables = self._engine.schedule.dues_ns.copy()  # Copies are needed, because this runs in another thread.
        dues_ns = defaultdict(list, {key: [*table.values()] for key, table in tables.items()})
        for partner in names | {name for (name, _), times_ns in dues_ns.items() if times_ns}:
            since_ns = min(min([now_ns, *dues_ns[partner, state]]) for state in OutgoingState)
            oldest.add_metric([partner], (now_ns - since_ns) / 1e9)
            for state in _PENDING:
                pending.add_metric([partner, state], len(dues_ns[partner, state]))


class Reported(JsonRecord, frozen=True, kw_only=True):
    amount_minor: int = 0
    time_ns: int = 0


REPORTED_BALANCE = RecordType("partner-balance", NUMBER_KEY, versioned_json(Reported), is_finished=never)  # by account


def recording_balances(view: LedgerView, balances: Iterable[pb.ReportedBalance]) -> Transaction:
    transaction = Transaction(view.store, now_ns := view.time_ns(), "connector")
    for one in balances:
        if account := terms.partner_account(view.store, one.currency, one.partner):
            before = transaction.read_or_empty(REPORTED_BALANCE, account)
            if before.amount_minor != one.amount_minor or now_ns - before.time_ns >= BALANCE_REFRESH_NS:
                transaction.put(REPORTED_BALANCE, account, Reported(amount_minor=one.amount_minor, time_ns=now_ns))
    return transaction


def described_balance(store: LedgerStore, plan: Plan, name: str) -> pb.PartnerBalance:
    account, low_minor = terms.partner_account(store, plan.currency, name), plan.partners[name].balance_low_minor
    prepaid_minor, reported = terms.prepaid_minor(store, account), REPORTED_BALANCE.read_or_empty(store, account)
    least_minor = min(prepaid_minor, reported.amount_minor) if reported.time_ns else prepaid_minor
    return pb.PartnerBalance(
        partner=name,
        account_number=account,
        prepaid_minor=prepaid_minor,
        is_low=low_minor > 0 and least_minor < low_minor,
        reported_minor=reported.amount_minor,
        report_time_ns=reported.time_ns,
    )
