"""Checks that several kinds of API order share. Each raises RefusedError."""

from __future__ import annotations

import unicodedata
from datetime import date

from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.common_pb2 import REASON_INVALID

from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import Column
from node.ledger.statuses import PaymentStatus
from node.service.operations.payment_orders import terms_of_transaction
from node.service.operations.refusals import RefusedError, refused_by
from node.service.payments.stages.validation import refusal_of_parties
from node.service.payments.view import LedgerView

_YEARS = range(1970, 2200)  # Times in these years fit into 64 bits.

_FLAGS = int(Column.FLAGS)


def check_currency(view: LedgerView, currency: str) -> None:
    if not view.tariffs.ledger_of(currency):
        error = refused_by(PaymentStatus.CURRENCY_DIFFERS)
        if currency in CURRENCIES:
            error.refusal.sentence = f"the operator has no tariff for {currency}, so no payment can be made in it"
        raise error


def with_plain_spaces(text: str) -> str:
    """Replace no-break spaces and other Unicode spaces, which web pages produce, with ordinary spaces."""
    if text.isascii():
        return text
    return "".join(" " if unicodedata.category(character) == "Zs" else character for character in text)


def check_possible(view: LedgerView, transaction: pb.Transaction, now_ns: int) -> None:
    """Raise RefusedError if the payment could never succeed, so that nobody is asked to approve it."""
    payer, payee = transaction.payer.account_number, transaction.payee.account_number
    terms, columns = terms_of_transaction(transaction), view.store.columns
    if payer == payee:
        raise refused_by(PaymentStatus.PAYER_IS_PAYEE)
    if terms.payer_kinds and view.parties.kind_of(payer) not in terms.payer_kinds:
        raise refused_by(terms.not_of_payer_kind)
    of_payee = [columns.item(payee, _FLAGS), view.parties.kind_of(payee)]
    if status := refusal_of_parties(view, terms, columns.item(payer, _FLAGS), of_payee):
        raise refused_by(status)
    kind, tariff = (
        terms.priced_as or terms.kind,
        view.tariffs.in_force(view.tariffs.ledger_of(transaction.currency), now_ns),
    )
    if tariff is None or kind not in tariff.tables:
        raise refused_by(PaymentStatus.TARIFF_MISSING)
    if tariff.fee(kind, transaction.amount_minor) is None:
        error = refused_by(PaymentStatus.AMOUNT_OUTSIDE_TARIFF)
        if transaction.amount_minor <= tariff.tables[kind].uppers_minor[-1]:
            small = refused_by(PaymentStatus.AMOUNT_UNDER_TIER_MINIMUM).refusal
            error.refusal.reason, error.refusal.gsma_code = small.reason, small.gsma_code
        raise error


def read_day(text: str, field: str) -> str:
    """Validate a date and return it in ISO format, which sorts as text. An empty string stays empty."""
    try:
        day = date.fromisoformat(text)
    except ValueError:
        day = date.min
    if text and day.year not in _YEARS:
        raise RefusedError(
            REASON_INVALID, field, f"must be a date in the years {_YEARS[0]} to {_YEARS[-1]}, such as 2027-01-31"
        )
    return text and day.isoformat()
