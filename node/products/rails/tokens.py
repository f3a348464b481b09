"""Prepaid tokens, such as those for an electricity meter: the stored record, its feed event, and a customer's list.

The record is written with the final state or after it, so nobody gets both a token and a refund by staff.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice, takewhile

from kibubu.feed.v1 import feed_pb2
from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import rails_pb2 as pb

from node.products.rails import states
from node.products.rails.booking import stored_of
from node.products.rails.states import FOLLOW_UP, Outgoing
from node.service.payments.history import receipt_text
from node.service.payments.view import LedgerView
from node.service.records.codecs import TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType
from node.service.records.transaction import Transaction

LISTED_MAX, READ_MAX = 5, 20


class Tokens(JsonRecord, frozen=True, kw_only=True):
    payment_id: str = ""  # in hexadecimal
    tokens: tuple[str, ...] = ()
    units: str = ""


TOKENS = RecordType("outgoing-tokens", TEXT_KEY, versioned_json(Tokens))


def _key_of(payment: Outgoing) -> str:
    """Return a key that sorts a payer's newest purchase first."""
    return f"{payment.payer_account}/{(1 << 64) - 1 - payment.reference:016x}"


def tokens_of_payment(view: LedgerView, payment_id: int) -> tuple[Sequence[str], str]:
    """Return a payment's tokens and what they buy. Both are empty if it has none."""
    payment = states.find(view, payment_id)
    kept = TOKENS.read_or_empty(view.store, _key_of(payment)) if payment is not None else Tokens()
    return kept.tokens, kept.units


def keep(transaction: Transaction, payment: Outgoing, tokens: Sequence[str], units: str) -> None:
    """Write a settled payment's tokens, unless it has some already."""
    if tokens and not transaction.version(TOKENS, key := _key_of(payment)):
        transaction.put(TOKENS, key, Tokens(payment_id=f"{payment.payment_id:032x}", tokens=tuple(tokens), units=units))


def entering(payment: Outgoing, tokens: Sequence[str], maker: str) -> raft_pb2.Command:
    """Return the command for a proposal that replaces a settled payment's tokens."""
    return TOKENS.put(
        _key_of(payment), Tokens(payment_id=f"{payment.payment_id:032x}", tokens=tuple(tokens)), author=maker
    )


def _described(view: LedgerView, payment: Outgoing, kept: Tokens) -> pb.Token:
    return pb.Token(
        payment_id=payment.payment_id.to_bytes(16, "big"),
        receipt=payment.receipt or receipt_text(view.store, stored_of(view, payment)),
        tokens=kept.tokens,
        units=kept.units,
        institution_name=payment.destination.institution_name if payment.destination is not None else "",
        account=payment.recipient,
        amount_minor=payment.amount_minor,
        currency=payment.currency,
        pay_time_ns=payment.create_time_ns,
        payer_account=payment.payer_account,
        payer_msisdn=view.parties.handle_of(payment.payer_account, "msisdn"),
        payer_language=view.parties.language_of(payment.payer_account),
    )


def token_event(view: LedgerView, put: raft_pb2.PutDocument) -> feed_pb2.Event | None:
    kept = TOKENS.decode(put.body)
    payment = states.find(view, int(kept.payment_id, 16))
    return feed_pb2.Event(token=_described(view, payment, kept)) if payment is not None else None


def latest(view: LedgerView, account: int, as_of_ns: int) -> list[pb.Token]:
    """Return a payer's latest tokens, except those of purchases that the biller has reversed."""
    prefix = f"{account}/"
    own = takewhile(lambda one: one.key.startswith(prefix), TOKENS.page(view.store, prefix, READ_MAX))
    kept = (one.value for one in own if not as_of_ns or one.timestamp_ns <= as_of_ns)
    valid = (
        _described(view, payment, one)
        for one in kept
        if (payment := states.find(view, int(one.payment_id, 16))) is not None
        and not FOLLOW_UP.read_or_empty(view.store, payment.key).is_reversed
    )
    return [*islice(valid, LISTED_MAX)]
