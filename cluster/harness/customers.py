"""Creates the customers of a benchmark or a chaos run, and builds their payments."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from kibubu.payments.v1 import payments_pb2

from cluster.setup.demo import DEMO_PIN
from cluster.setup.initial_data import FirstAccount, create_accounts
from kibubu_client import id_bytes, new_id
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.vocabulary import AccountKind

ACCOUNTS_IN_CALL = 500
PAID_MINOR = 15_000  # In the second fee band, so that fee and excise are charged.


def chunks[T](items: Sequence[T], size: int = ACCOUNTS_IN_CALL) -> Iterator[Sequence[T]]:
    return (items[at : at + size] for at in range(0, len(items), size))


def customer(label: str, opening_minor: int = 0, tier: int = 0) -> FirstAccount:
    """Return the form of a customer's account with the demo's PIN, for `create_alike`."""
    return FirstAccount(label, "msisdn", "", AccountKind.CUSTOMER, pin=DEMO_PIN, opening_minor=opening_minor, tier=tier)


def create_alike(caller: Caller, form: FirstAccount, values: Sequence[str], digits: int = 12) -> dict[str, int]:
    """Create a copy of `form` for each handle value, unless it exists, and return the account numbers by value.

    Each name ends with the last `digits` of the value. Raises SeedError.
    """
    numbers: dict[str, int] = {}
    for chunk in chunks(values):
        accounts = [replace(form, name=f"{form.name} {value[-digits:]}", value=value) for value in chunk]
        numbers |= create_accounts(caller, accounts)
    return numbers


def payment_request(
    payer: str,
    payee: str,
    amount_minor: int = PAID_MINOR,
    kind: payments_pb2.PaymentKind.ValueType = payments_pb2.PAYMENT_KIND_SEND_MONEY,
) -> payments_pb2.MakePaymentRequest:
    """Return a request for a new payment in KES, with the demo's PIN."""
    payment_id = id_bytes(new_id())
    payment = payments_pb2.Payment(
        payment_id=payment_id, kind=kind, payer_msisdn=payer, payee=payee, amount_minor=amount_minor, currency="KES"
    )
    return payments_pb2.MakePaymentRequest(payment=payment, pin=DEMO_PIN)
