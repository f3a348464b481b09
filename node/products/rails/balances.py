"""The balances of the partners: according to the ledger, and as each partner last reported it."""

from __future__ import annotations

from collections.abc import Iterable

from kibubu.rails.v1 import rails_pb2 as pb

from node.products.rails import routes
from node.products.rails.plan import Plan
from node.service.payments.view import LedgerView
from node.service.records.codecs import NUMBER_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, never
from node.service.records.transaction import Transaction
from node.storage.books.ledger_store import LedgerStore

REFRESH_NS = 900 * 10**9  # An unchanged balance is written again only after this time.


class Reported(JsonRecord, frozen=True, kw_only=True):
    amount_minor: int = 0
    time_ns: int = 0


REPORTED = RecordType("partner-balance", NUMBER_KEY, versioned_json(Reported), is_finished=never)  # by account


def recording(view: LedgerView, balances: Iterable[pb.ReportedBalance]) -> Transaction:
    transaction = Transaction(view.store, now_ns := view.time_ns(), "connector")
    for one in balances:
        if account := routes.partner_account(view.store, one.currency, one.partner):
            before = transaction.read_or_empty(REPORTED, account)
            if before.amount_minor != one.amount_minor or now_ns - before.time_ns >= REFRESH_NS:
                transaction.put(REPORTED, account, Reported(amount_minor=one.amount_minor, time_ns=now_ns))
    return transaction


def described(store: LedgerStore, plan: Plan, name: str) -> pb.PartnerBalance:
    account, low_minor = routes.partner_account(store, plan.currency, name), plan.partners[name].balance_low_minor
    prepaid_minor, reported = routes.prepaid_minor(store, account), REPORTED.read_or_empty(store, account)
    least_minor = min(prepaid_minor, reported.amount_minor) if reported.time_ns else prepaid_minor
    return pb.PartnerBalance(
        partner=name,
        account_number=account,
        prepaid_minor=prepaid_minor,
        is_low=low_minor > 0 and least_minor < low_minor,
        reported_minor=reported.amount_minor,
        report_time_ns=reported.time_ns,
    )
