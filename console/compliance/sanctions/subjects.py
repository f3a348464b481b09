"""This module turns account holders and outside parties into subjects to screen, and their matches into alerts.

An alert's key names the subject's details and the entry's content. The case store ignores a key that it has seen, so a
cleared match stays cleared until either of them changes. A customer's key also has the time at which the account was
opened, because a restore gives account numbers out again.
"""

from __future__ import annotations

import hmac

import sqlalchemy as sa
from kibubu.compliance.v1.compliance_pb2 import AccountHolder, GetOutsidePaymentRequest
from kibubu.feed.v1.feed_pb2 import OutsidePayment

from console.compliance.cases.alerts import SANCTIONS, Alert
from console.compliance.sanctions.entries import phones_in
from console.compliance.sanctions.matching import Match, Subject
from console.database.tables.compliance import case_alerts
from console.index.tables import place_of
from kibubu_client.currencies import BY_NUMBER, CURRENCIES
from kibubu_client.operator import current_operator
from node.ledger.columns import AccountKind

CUSTOMER_RULE, OUTSIDE_RULE = "customer_on_list", "outside_party_on_list"
CLEAR = "clear"  # the decision that a match is false
_CUSTOMER = int(AccountKind.CUSTOMER)
_FINGERPRINT_BYTES = 4  # enough to notice a change, and too few to recover erased details from


def subject_of(holder: AccountHolder) -> Subject:
    names = (holder.name, holder.registered_name) if holder.registered_name else (holder.name,)
    is_person = holder.kind == _CUSTOMER and bool(holder.id_number)
    return Subject(names, holder.birth_date, holder.id_number, is_person, holder.id_was_seen, tuple(holder.msisdns))


def party_of(payment: OutsidePayment) -> Subject:
    return Subject((payment.name,), phones=tuple(phones_in(payment.number)))


def party_request(alert: Alert) -> GetOutsidePaymentRequest:
    """Return the request for the outside party that an alert is about."""
    payment_id, named_party = str(alert.figures["payment_id"]), int(alert.figures.get("named_party", 0))
    return GetOutsidePaymentRequest(payment_id=bytes.fromhex(payment_id), named_party=named_party)


def fingerprint(secret: bytes, holder: AccountHolder) -> str:
    """Return a short keyed hash of the details that are screened."""
    return _hashed(secret, holder.name, holder.registered_name, holder.birth_date, holder.id_number)


def holder_alert(secret: bytes, holder: AccountHolder, match: Match) -> Alert:
    details = fingerprint(secret, holder)
    currency = BY_NUMBER.get(holder.ledger) or CURRENCIES[current_operator().currency]
    return Alert(
        key=_key(holder.account_number, f"{holder.create_time_ns}:{details}", match), kind=SANCTIONS,
        rule=CUSTOMER_RULE, account=holder.account_number, currency=currency.letters,
        figures=_figures(match) | {"details": details, "opened_ns": holder.create_time_ns},
    )  # fmt: skip


def payment_alert(db: sa.Connection, secret: bytes, payment: OutsidePayment, match: Match) -> Alert | None:
    """Return an alert for this payment, or None if this customer's match with the party was only ever cleared."""
    party = _key(payment.account_number, _hashed(secret, payment.name, payment.number, payment.institution), match)
    # PostgreSQL does not accept BETWEEN with the collation that text parameters carry.
    of_party = (case_alerts.c.key >= f"{party}:") & (case_alerts.c.key < f"{party};")
    if set(db.scalars(sa.select(case_alerts.c.decision).where(of_party).distinct())) - {""} == {CLEAR}:
        return None
    return Alert(
        key=f"{party}:{payment.payment_id.hex()}", kind=SANCTIONS, rule=OUTSIDE_RULE, account=payment.account_number,
        currency=payment.currency, places=(place_of(payment.position, payment.offset),) if payment.position else (),
        from_ns=payment.timestamp_ns, to_ns=payment.timestamp_ns,
        figures=_figures(match) | {"payment_id": payment.payment_id.hex(), "named_party": payment.named_party},
    )  # fmt: skip


def _key(account: int, details: str, match: Match) -> str:
    details += "+phone" * match.has_same_phone  # Clearing a name does not clear a listed number that is added later.
    return f"{SANCTIONS}:{account}:{details}:{match.listed.list_name}:{match.listed.entry.digest}"


def _figures(match: Match) -> dict[str, int | float | str]:
    list_name, entry = match.listed
    return {"list": list_name, "reference": entry.reference, "digest": entry.digest, "score": match.score}


def _hashed(secret: bytes, *details: str) -> str:
    return hmac.digest(secret, "\x1f".join(("sanctions", *details)).encode(), "sha256")[:_FINGERPRINT_BYTES].hex()
