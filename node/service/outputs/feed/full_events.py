"""Builds full feed events, with names and balances, for ordinary successful payments, with vectorised code.

The output is events or rows of PlainPayments. It must equal what events.py builds record by record, and a test compares
the two for every payment kind.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache
from typing import Any

from kibubu.feed.v1 import feed_pb2

from kibubu_client.currencies import BY_NUMBER
from node.ledger.columns import Column
from node.ledger.history import Profile
from node.ledger.layout import O_CREDIT_AVAILABLE, O_DEBIT_BALANCE
from node.ledger.statuses import PaymentKind, TransferCode
from node.payments.kinds import KINDS, Agent, KindTerms, Signer
from node.payments.pin_tries import PIN_TRIES_MAX
from node.service.outputs.feed.brief_events import payment_rows
from node.service.payments.stages.outcome import model_name
from node.service.payments.view import LedgerView
from node.storage.batch_codec import OpenBatch

Row = tuple[Any, ...]  # the fields of PlainPayments, in their order
# _LEG_FIELDS, then the balance and available amount of the debit account and of the credit account
_Leg = tuple[int, int, int, int, int, int, int, int]
_COLUMNS = [field.name for field in feed_pb2.PlainPayments.DESCRIPTOR.fields]
_FIELDS = (
    "kind", "payer_account", "payee_account", "amount_minor", "ledger", "fee_minor", "excise_minor", "first_transfer",
    "legs",
)  # fmt: skip
_VERDICT_FIELDS = ("decision", "score_ppm", "model_version")
_LEG_FIELDS = ("debit_account", "credit_account", "amount_minor", "code")
_PAYEE_MAY_PAY = frozenset({int(PaymentKind.PAY_BILL), int(PaymentKind.PAY_TILL)})
_WITH_AN_AGENT = frozenset(kind for kind, terms in KINDS.items() if terms.agent is not Agent.NEITHER)
_NOBODY, _MSISDN = Profile("", ()), ("msisdn",)
_PIN_TRIES, _DONE = int(Column.PIN_TRIES), feed_pb2.PAYMENT_STATE_DONE


def payments(view: LedgerView, opened: OpenBatch, offsets: list[int]) -> Iterator[feed_pb2.Event | None]:
    """Yield each payment's event, without the payer's remaining daily limit, or None if it is not ordinary."""
    position, timestamp_ns, all_legs = opened.batch.position, opened.batch.timestamp_ns, _legs_of(opened)
    profile_of, columns, receipt_of = view.parties.profile_of, view.store.columns, view.store.receipts.of
    for row in payment_rows(view.store, opened, offsets, _FIELDS + _VERDICT_FIELDS):
        if row is None:
            yield None
            continue
        (offset, payment_id, reference, kind, payer, payee, amount_minor, ledger, fee_minor, excise_minor, first, count,
         decision, score_ppm, model) = row  # fmt: skip
        terms, legs = KINDS[kind], all_legs[first : first + count]
        of_payer, of_payee = profile_of(payer) or _NOBODY, profile_of(payee) or _NOBODY
        as_typed, payee_name, reference = _payee(terms, of_payee, reference)
        payers, payees, got_minor = _balances(legs, payer, payee)
        commission_minor, payee_fee_minor = _shares(kind, legs, excise_minor)
        payment = {
            "payment_id": payment_id, "kind": kind, "payer_msisdn": _handle(of_payer, _MSISDN), "payee": as_typed,
            "payer": _handle(of_payer, terms.payer_keys), "amount_minor": amount_minor, "reference": reference,
            "currency": view.tariffs.currency_of(ledger),
        }  # fmt: skip
        outcome = {
            "position": position, "timestamp_ns": timestamp_ns, "amount_minor": amount_minor, "fee_minor": fee_minor,
            "excise_minor": excise_minor, "commission_minor": commission_minor, "payee_fee_minor": payee_fee_minor,
            "payee_name": payee_name, "decision": decision, "score_ppm": score_ppm, "model_version": model_name(model),
            "pin_tries_left": max(0, PIN_TRIES_MAX - columns.item(payee if terms.signer else payer, _PIN_TRIES)),
            "status_name": "ok", "receipt": receipt_of(position, offset, timestamp_ns, ledger),
        }  # fmt: skip
        if terms.signer is Signer.PAYER:
            outcome["payer_balance_minor"], outcome["payer_available_minor"] = payers
        event: Any = {
            "state": _DONE, "payment": payment, "outcome": outcome, "payer_account": payer, "payee_account": payee,
            "payer_name": of_payer.name, "payer_language": of_payer.language, "payer_available_minor": payers[1],
            "payee_msisdn": _handle(of_payee, _MSISDN), "payee_language": of_payee.language,
            "payee_balance_minor": payees[0], "payee_available_minor": payees[1], "payee_amount_minor": got_minor,
            "payee_currency": BY_NUMBER[ledger].letters if got_minor else "",
        }  # fmt: skip
        yield feed_pb2.Event(position=position, offset=offset, timestamp_ns=timestamp_ns, payment=event)


def rows(view: LedgerView, opened: OpenBatch, offsets: list[int]) -> Iterator[Row | None]:
    """Yield each payment's row of PlainPayments, or None if the payment is not ordinary."""
    position, timestamp_ns, all_legs = opened.batch.position, opened.batch.timestamp_ns, _legs_of(opened)
    profile_of, currency_of = view.parties.profile_of, cache(view.tariffs.currency_of)
    receipt_of = view.store.receipts.of
    for row in payment_rows(view.store, opened, offsets, _FIELDS):
        if row is None:
            yield None
            continue
        offset, _, reference, kind, payer, payee, amount_minor, ledger, fee_minor, excise_minor, first, count = row
        legs = all_legs[first : first + count]
        of_payer, of_payee = profile_of(payer) or _NOBODY, profile_of(payee) or _NOBODY
        as_typed, payee_name, reference = _payee(KINDS[kind], of_payee, reference)
        payers, payees, _ = _balances(legs, payer, payee)
        commission_minor, payee_fee_minor = _shares(kind, legs, excise_minor)
        yield (
            position, offset, timestamp_ns, kind, currency_of(ledger),
            receipt_of(position, offset, timestamp_ns, ledger), amount_minor, as_typed, reference, commission_minor,
            payer, of_payer.name, _handle(of_payer, _MSISDN), of_payer.language, payers[1], fee_minor,
            payee, payee_name, _handle(of_payee, _MSISDN), of_payee.language, payees[1], payee_fee_minor,
            _handle(of_payer, KINDS[kind].payer_keys),
        )  # fmt: skip


def as_columns(made: list[Row]) -> feed_pb2.PlainPayments:
    return feed_pb2.PlainPayments(**dict(zip(_COLUMNS, zip(*made, strict=True), strict=True)))


def _legs_of(opened: OpenBatch) -> list[_Leg]:
    balances = opened.batch.outcomes[:, O_DEBIT_BALANCE : O_CREDIT_AVAILABLE + 1].T.tolist()
    return list(zip(*(opened.entry.transfers[name].tolist() for name in _LEG_FIELDS), *balances, strict=True))


def _handle(profile: Profile, keys: tuple[str, ...]) -> str:
    for key, value in profile.handles:
        if key in keys:
            return value
    return ""


def _payee(terms: KindTerms, profile: Profile, reference: str) -> tuple[str, str, str]:
    """Return the payee's number, the payee's name and the payment's reference."""
    if terms.reference_is_payee:
        return reference, reference, ""
    return _handle(profile, (terms.payee_key,)), profile.name, reference


def _shares(kind: int, legs: list[_Leg], excise_minor: int) -> tuple[int, int]:
    """Return the agent's commission, and the payee's share of the fee including its excise duty."""
    if kind in _WITH_AN_AGENT:
        return _sum_minor(legs, TransferCode.COMMISSION), 0
    if kind in _PAYEE_MAY_PAY:
        return 0, _sum_minor(legs, TransferCode.PAYEE_FEE, TransferCode.EXCISE_DUTY) - excise_minor
    return 0, 0


def _sum_minor(legs: list[_Leg], *codes: int) -> int:
    return sum(amount_minor for _, _, amount_minor, code, *_ in legs if code in codes)


def _balances(legs: list[_Leg], payer: int, payee: int) -> tuple[tuple[int, int], tuple[int, int], int]:
    """Return the payer's and payee's (balance, available) after their last legs, and the amount the payee received."""
    payers, payees, got_minor = (0, 0), (0, 0), 0
    for debit, credit, amount_minor, _, debit_balance, debit_available, credit_balance, credit_available in legs:
        if debit == payer:
            payers = debit_balance, debit_available
        elif credit == payer:
            payers = credit_balance, credit_available
        if credit == payee:
            payees, got_minor = (credit_balance, credit_available), got_minor + amount_minor
        elif debit == payee:
            payees = debit_balance, debit_available
    return payers, payees, got_minor
