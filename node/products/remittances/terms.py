"""Defines the terms of a remittance, validates a new exchange rate, and compares it with the rate in force."""

from __future__ import annotations

import tomllib

from kibubu.raft.v1 import raft_pb2

from node.ledger.ruleset import RETURNS_AND_NUMBERS
from node.ledger.statuses import PaymentKind
from node.payments.kinds import NOT_AGENTS, KindTerms
from node.payments.rates import PERCENT_UNUSUAL, Rate, check_pair, parse_rate
from node.payments.tariff_changes import Changes
from node.service.settings.documents import DocumentChanges

REMITTANCE = KindTerms(
    PaymentKind.REMITTANCE, "", payee_is_number=True, reference_is_payee=True, payee_kinds=NOT_AGENTS,
    scored_as=int(PaymentKind.SEND_MONEY), ends_abroad=True, is_correctable=True,
)  # fmt: skip

RATES = "rates"  # the kind of configuration document


def rate_in(body: bytes) -> Rate:
    """Parse a `rates` document. Raises ValueError."""
    return parse_rate(tomllib.loads(body.decode()))


def check_document(key: str, body: bytes) -> str:
    rate_in(body)
    return check_pair(key)


def describe_change(present: DocumentChanges, put: raft_pb2.PutDocument) -> Changes:
    rate = rate_in(put.body)
    if rate.age_s_max and present.store.rules < RETURNS_AND_NUMBERS:
        raise ValueError(
            "age_s_max: a node still runs an older release that cannot read this field; upgrade all nodes first"
        )
    changes = present.of_table(put)
    opposite = "/".join(reversed(put.key.split("/")))
    last, turned = _rate(present, put.key), _rate(present, opposite)
    if last is not None and rate.is_far_from(last):
        changes.add(f"rate: differs by more than {PERCENT_UNUSUAL} % from the previous rate, {last.text}", unusual=True)
    elif last is None and turned is not None and rate.is_far_from(turned.turned_round()):
        changes.add(f"rate: is inconsistent with the rate for {opposite}, {turned.text}", unusual=True)
    return changes


def _rate(present: DocumentChanges, key: str) -> Rate | None:
    stored = present.store.document(RATES, key)
    return rate_in(stored.body) if stored is not None else None
