"""Books the end of an outgoing payment: the transfers that end its reservation or refund it, and its tokens.

Their IDs are derived from the payment's ID, so the ledger applies each of them once, whichever leader submits them.
"""

from __future__ import annotations

import re
import struct
from collections import Counter
from collections.abc import Sequence
from functools import cache
from itertools import islice, takewhile

import numpy as np
from kibubu.feed.v1 import feed_pb2
from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace

from kibubu_client.currencies import CURRENCIES
from node.ledger.records import TRANSFER_WORDS, Records, TransferFlag
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import TransferCode
from node.payments.plan import LEGS_MAX, Leg, derived_id, pack_chain
from node.products.rails.records import outgoing
from node.products.rails.records.outgoing import FOLLOW_UP, PROGRESS, Outgoing, OutgoingState, Progress, Standing
from node.products.rails.terms import is_open, system_account
from node.service.payments.history import PaymentHistory, end_id, id_of, payment_id_of, receipt_text
from node.service.payments.named_taxes import tax_name
from node.service.payments.stored import StoredPayments
from node.service.payments.view import LedgerView
from node.service.records.codecs import TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType
from node.service.records.transaction import Transaction
from node.storage.books.ledger_store import LedgerStore, StoredPayment, StoredTransfer

_ENDS = {
    OutgoingState.SETTLED: (b"provider:done", int(TransferFlag.POST)),
    OutgoingState.FAILED: (b"provider:refused", int(TransferFlag.VOID)),
}
_RETURNED_AS = {
    TransferCode.AIRTIME: TransferCode.REVERSAL,
    TransferCode.PRINCIPAL: TransferCode.REVERSAL,
    TransferCode.FEE: TransferCode.FEE_RETURNED,
    TransferCode.PAYEE_FEE: TransferCode.FEE_RETURNED,  # The payer paid it as part of the amount.
}
_TRANSFER = struct.Struct("<16sQQq16s16s12xIHH4x32s")  # records.TRANSFER without reference, timeout_s and scoring
_LINKED, _END, _DISCOUNT = int(TransferFlag.LINKED), TransferCode.PROVIDER_END, TransferCode.PARTNER_DISCOUNT
_BOOKING, _TAKING_BACK = 0, 1  # Even attempts book a discount, and odd ones take it back.
TOKENS_LISTED_MAX, TOKENS_READ_MAX = 5, 20


def stored_of(view: LedgerView, payment: Outgoing) -> StoredPayment:
    if (stored := view.history.payment(payment.stored_id)) is None:
        raise LookupError(f"the outgoing payment {payment.payment_id:032x} is not in the ledger")
    return stored


def pack_end(store: LedgerStore, payment: Outgoing, final: Progress) -> bytes:
    """Return the transfers that post or void a payment's reservation, and that book its discount."""
    ends = _pack_ends(payment, final, PaymentHistory(store).end_attempt(payment.stored_id))
    return ends + _pack_discount(store, payment, final, _BOOKING)


def add_end(store: LedgerStore, transaction: Transaction, payment: Outgoing, final: Progress) -> None:
    """Add the booking to the transaction of a final state. While an older node remains, the engine books it later."""
    if store.rules >= ATOMIC_GROUPS and not store.pending_end(payment.reference):
        transaction.transfers += pack_end(store, payment, final)
        keep_results(transaction, payment, final)


def refund_unsent(view: LedgerView, transaction: Transaction, standing: Standing, reason: str) -> None:
    """End a payment that no partner has received."""
    failed = replace(standing.progress, state=OutgoingState.FAILED, send_time_ns=0, detail=reason)
    transaction.put(PROGRESS, standing.payment.key, failed)
    add_end(view.store, transaction, standing.payment, failed)


def add_refund(view: LedgerView, transaction: Transaction, payment: Outgoing) -> None:
    """Add the refund to the transaction that records a partner's reversal, unless staff must decide."""
    standing = outgoing.standing_of(view.store, payment, transaction)
    follow_up = transaction.read_or_empty(FOLLOW_UP, payment.key)
    if not standing.is_reserved and outgoing.may_refund(view.store, payment, follow_up):
        transaction.transfers += pack_booking(view, standing)
        transaction.append(FOLLOW_UP, payment.key, replace(follow_up, is_open=False, is_refunded=True))


def pack_each_end(view: LedgerView, ended: Sequence[Standing]) -> bytes:
    """Do `pack_end` for many payments with one look-up, assuming that the accounts of their discounts are open."""
    packed, fees_of = [], cache(lambda currency: system_account(view.store, currency, "fees"))
    for one in ended:
        payment, final = one.payment, one.progress
        packed.append(_pack_ends(payment, final, 0))
        if final.discount_minor and final.state is OutgoingState.SETTLED:
            packed.append(_discount(payment, final, _BOOKING, fees_of(payment.currency)))
    words = np.frombuffer(transfers := b"".join(packed), np.int64).reshape(-1, TRANSFER_WORDS)
    if view.store.references(words[:, :2]).any():
        return b"".join([pack_end(view.store, one.payment, one.progress) for one in ended])
    return transfers


def _pack_ends(payment: Outgoing, final: Progress, attempt: int) -> bytes:
    (narrative, end), group, packed = _ENDS[final.state], payment.stored_id.to_bytes(16, "little"), b""
    for leg, reserved in enumerate(payment.leg_ids):
        own = end_id(payment.stored_id, attempt, leg).to_bytes(16, "little")
        flags = end | _LINKED if leg + 1 < len(payment.leg_ids) else end
        packed += _TRANSFER.pack(own, 0, 0, 0, reserved.to_bytes(16, "little"), group, 0, _END, flags, narrative)
    return packed


def pack_booking(view: LedgerView, standing: Standing) -> bytes:
    """Return the linked transfers of a payment that needs booking, or nothing if its refund is already booked."""
    payment = standing.payment
    if standing.is_reserved:
        return pack_end(view.store, payment, standing.progress)
    stored = stored_of(view, payment)
    attempt, refund = find_refund(view, payment)
    if refund is not None:
        return b""
    legs = [
        Leg(
            int(leg["credit_account"]), payment.payer_account, int(leg["amount_minor"]), code, int(leg["ledger"]),
            transfer_id=_refund_id(payment.stored_id, attempt, number),
            narrative=tax_name(leg).encode() or b"%032x" % payment.stored_id,
            reference=view.history.counted_day(stored) if code is TransferCode.REVERSAL else int(leg["reference"]),
        )
        for number, leg in enumerate(stored.transfers)
        if (code := _returned_as(view, leg)) is not None
    ]  # fmt: skip
    for fund, minor in _reimbursements(view.store, payment.stored_id)[1].items():  # The payer is not repaid twice.
        leg = Leg(payment.payer_account, fund, minor, TransferCode.REIMBURSEMENT, legs[0].ledger)
        legs.append(replace(leg, transfer_id=_refund_id(payment.stored_id, attempt, len(stored.legs))))
    # The discount goes back first, because a prefunded partner's account needs it for the refund.
    discount = _pack_discount(view.store, payment, standing.progress, _TAKING_BACK)
    return discount + pack_chain(_refund_group_id(payment), legs)


def _discount_id(payment: Outgoing, attempt: int) -> int:
    return derived_id(payment.stored_id, "partner-discount", attempt)


def _pack_discount(store: LedgerStore, payment: Outgoing, final: Progress, first_attempt: int) -> bytes:
    """Book a settled payment's discount as revenue, or take it back if the payment is being refunded.

    A refusal of it must not keep the payer waiting. It is therefore left out if one of its accounts is not open, and
    outside an atomic group it is not linked to the other transfers.
    """
    if not final.discount_minor or final.state is not OutgoingState.SETTLED:
        return b""
    fees = system_account(store, payment.currency, "fees")
    if not (is_open(store, fees) and is_open(store, payment.partner_account)):
        return b""
    if first_attempt == _TAKING_BACK and not _discount_attempt(store, payment, _BOOKING)[1]:
        return b""
    return _discount(payment, final, _discount_attempt(store, payment, first_attempt)[0], fees)


def _discount_attempt(store: LedgerStore, payment: Outgoing, attempt: int) -> tuple[int, bool]:
    """Return the attempt that succeeded and True, or else the next and False. A payer may have taken an ID."""
    while (found := store.lookup_transfer(_discount_id(payment, attempt))) is not None:
        if int(found.record["code"]) == _DISCOUNT and not int(found.outcome["status"]):
            return attempt, True
        attempt += 2
    return attempt, False


def _discount(payment: Outgoing, final: Progress, attempt: int, fees: int) -> bytes:
    own, ledger = _discount_id(payment, attempt).to_bytes(16, "little"), CURRENCIES[payment.currency].number
    debit, credit, narrative = payment.partner_account, fees, b"%032x" % payment.payment_id
    if attempt % 2 == _TAKING_BACK:
        debit, credit = credit, debit
    return _TRANSFER.pack(own, debit, credit, final.discount_minor, b"", own, ledger, _DISCOUNT, 0, narrative)


def _returned_as(view: LedgerView, leg: Records) -> TransferCode | None:
    """Return the code of the transfer that refunds this leg, or None if the payer did not pay the leg."""
    _, excise = view.parties.operators(int(leg["ledger"]))
    if tax_name(leg) or int(leg["credit_account"]) == excise:  # This includes the tax on the payee's share of the fee.
        return TransferCode.EXCISE_RETURNED
    return _RETURNED_AS.get(TransferCode(int(leg["code"])))


def find_refund(view: LedgerView, payment: Outgoing) -> tuple[int, StoredTransfer | None]:
    """Return the number and the first leg of the attempt that booked the refund, or the next number and None."""
    attempt = 0
    while (leg := view.store.lookup_transfer(_refund_id(payment.stored_id, attempt, 0))) is not None:
        is_refund = int(leg.record["code"]) == TransferCode.REVERSAL and payment_id_of(leg) == _refund_group_id(payment)
        if is_refund and not int(leg.outcome["status"]):
            break
        attempt += 1
    return attempt, leg


def refund_claim(store: LedgerStore, stored: StoredPayment) -> tuple[int, int] | None:
    """Return how much of an outgoing payment may be reimbursed, and under which ID. Return None for other payments.

    The ID is that of the refund's next attempt, so a refund that is booked at the same time cannot overlook it.
    """
    if not outgoing.is_outgoing(stored):
        return None
    attempt, paid = _reimbursements(store, id_of(stored))
    left_minor = (
        0 if FOLLOW_UP.version(store, outgoing.key_of(stored)) else int(stored.record["amount_minor"]) - paid.total()
    )
    return left_minor, _refund_id(id_of(stored), attempt, 0)


def _reimbursements(store: LedgerStore, stored_id: int) -> tuple[int, Counter[int]]:
    """Return the first unused attempt of a refund, and what was reimbursed under the others, by its source."""
    attempt, paid = 0, Counter[int]()
    while (leg := store.lookup_transfer(_refund_id(stored_id, attempt, 0))) is not None:
        if int(leg.record["code"]) == TransferCode.REIMBURSEMENT and not int(leg.outcome["status"]):
            paid[int(leg.record["debit_account"])] += int(leg.record["amount_minor"])
        attempt += 1
    return attempt, paid


def refunded_by(view: LedgerView, leg: StoredTransfer) -> Outgoing | None:
    """Return the payment whose refund begins with this transfer."""
    narrative = bytes(leg.record["narrative"])
    payment = outgoing.find_outgoing(view, int(narrative, 16)) if re.fullmatch(b"[0-9a-f]{32}", narrative) else None
    first = find_refund(view, payment)[1] if payment is not None else None
    return payment if first is not None and (first.position, first.offset) == (leg.position, leg.offset) else None


def _refund_group_id(payment: Outgoing) -> int:
    """Statements join neighbouring transfers of one group, so the refund must not share the purchase's group."""
    return derived_id(payment.stored_id, "partner-reversal-group")


def _refund_id(stored_id: int, attempt: int, leg: int) -> int:
    return derived_id(stored_id, "partner-reversal", LEGS_MAX * attempt + leg)


def refund_event(view: LedgerView, put: raft_pb2.PutDocument) -> feed_pb2.Event | None:
    """Report a refunded reversal as a cancelled payment, so that the payer gets an SMS."""
    follow_up = FOLLOW_UP.decode(put.body)
    payment = outgoing.find_outgoing(view, int(follow_up.payment_id, 16)) if follow_up.is_refunded else None
    if payment is None:
        return None
    stored = stored_of(view, payment)
    attempt, _ = find_refund(view, payment)
    ids = (_refund_id(payment.stored_id, attempt, leg) for leg in range(len(stored.legs) + 1))
    *_, last = filter(None, map(view.store.lookup_transfer, ids))
    side = "debit" if int(last.record["debit_account"]) == payment.payer_account else "credit"
    found = StoredPayments(view).described(stored)
    found.outcome.wait_until_ns = 0
    found.outcome.duplicate = follow_up.is_contradicted  # Staff have settled a difference after the refund.
    event = feed_pb2.PaymentEvent(
        payment=found.payment,
        outcome=found.outcome,
        state=feed_pb2.PAYMENT_STATE_CANCELLED,
        is_reversed=True,
        payer_account=payment.payer_account,
        payee_account=payment.partner_account,
        payer_name=view.parties.name_of(payment.payer_account),
        payer_language=view.parties.language_of(payment.payer_account),
        payer_available_minor=int(last.outcome[f"{side}_available_minor"]),
    )
    return feed_pb2.Event(payment=event)


class Tokens(JsonRecord, frozen=True, kw_only=True):
    """A payment's prepaid tokens, such as those for an electricity meter.

    The record is written with the final state or after it, so nobody gets both a token and a refund by staff.
    """

    payment_id: str = ""  # in hexadecimal
    tokens: tuple[str, ...] = ()
    units: str = ""


TOKENS = RecordType("outgoing-tokens", TEXT_KEY, versioned_json(Tokens))


def _tokens_key(payment: Outgoing) -> str:
    """Return a key that sorts a payer's newest purchase first."""
    return f"{payment.payer_account}/{(1 << 64) - 1 - payment.reference:016x}"


def tokens_of_payment(view: LedgerView, payment_id: int) -> tuple[Sequence[str], str]:
    """Return a payment's tokens and what they buy. Both are empty if it has none."""
    payment = outgoing.find_outgoing(view, payment_id)
    kept = TOKENS.read_or_empty(view.store, _tokens_key(payment)) if payment is not None else Tokens()
    return kept.tokens, kept.units


def keep_tokens(transaction: Transaction, payment: Outgoing, tokens: Sequence[str], units: str) -> None:
    """Write a settled payment's tokens, unless it has some already."""
    if tokens and not transaction.version(TOKENS, key := _tokens_key(payment)):
        transaction.put(TOKENS, key, Tokens(payment_id=f"{payment.payment_id:032x}", tokens=tuple(tokens), units=units))


def keep_results(transaction: Transaction, payment: Outgoing, final: Progress) -> None:
    keep_tokens(transaction, payment, final.tokens, final.units)
    outgoing.keep_reference(transaction, payment, final)


def entering_tokens(payment: Outgoing, tokens: Sequence[str], maker: str) -> raft_pb2.Command:
    """Return the command for a proposal that replaces a settled payment's tokens."""
    entered = Tokens(payment_id=f"{payment.payment_id:032x}", tokens=tuple(tokens))
    return TOKENS.put(_tokens_key(payment), entered, author=maker)


def _described_tokens(view: LedgerView, payment: Outgoing, kept: Tokens) -> pb.Token:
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
    payment = outgoing.find_outgoing(view, int(kept.payment_id, 16))
    return feed_pb2.Event(token=_described_tokens(view, payment, kept)) if payment is not None else None


def latest_tokens(view: LedgerView, account: int, as_of_ns: int) -> list[pb.Token]:
    """Return a payer's latest tokens, except those of purchases that the biller has reversed."""
    prefix = f"{account}/"
    own = takewhile(lambda one: one.key.startswith(prefix), TOKENS.page(view.store, prefix, TOKENS_READ_MAX))
    kept = (one.value for one in own if not as_of_ns or one.timestamp_ns <= as_of_ns)
    valid = (
        _described_tokens(view, payment, one)
        for one in kept
        if (payment := outgoing.find_outgoing(view, int(one.payment_id, 16))) is not None
        and not FOLLOW_UP.read_or_empty(view.store, payment.key).is_reversed
    )
    return [*islice(valid, TOKENS_LISTED_MAX)]
