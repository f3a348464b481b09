"""Gives the demo sample terms of the wallet products, a lender and overdraft limits. Each step raises SeedError."""

from __future__ import annotations

from collections.abc import Mapping

import tomli_w
from kibubu.overdraft.v1 import overdraft_pb2

from cluster.setup.demo import CUSTOMERS, LENDER
from cluster.setup.first_accounts import create_accounts
from cluster.setup.first_documents import SAMPLES, has_document, put_first
from cluster.setup.localising import local_minor, local_phone
from cluster.setup.savings import open_system_accounts
from kibubu_client.operator import current_operator
from kibubu_shared.admin.calls import Caller, ask_leader

QR_SAMPLE = (SAMPLES / "qr.toml").read_bytes()
LIMIT_MINOR = 500_000


def seed_qr_codes(caller: Caller, poster_keys: Mapping[str, object] | None = None) -> None:
    put_first(caller, "qr", QR_SAMPLE + tomli_w.dumps(poster_keys or {}).encode())


def seed_savings_and_orders(caller: Caller) -> None:
    if not has_document(caller, "savings"):
        open_system_accounts(caller, current_operator().currency)
    for kind in ("savings", "standing_orders"):
        put_first(caller, kind, (SAMPLES / f"{kind}.toml").read_bytes())


def seed_overdraft(caller: Caller) -> None:
    if not has_document(caller, "overdraft"):
        create_accounts(caller, [LENDER])
        if put_first(caller, "overdraft", (SAMPLES / "overdraft.toml").read_bytes()):
            give_limits(caller, LIMIT_MINOR)


def give_limits(caller: Caller, limit_max_minor: int) -> None:
    limit_minor, currency = min(local_minor(LIMIT_MINOR), limit_max_minor), current_operator().currency
    for customer in CUSTOMERS:  # One call for each, because a customer whose account was closed is refused.
        limit = overdraft_pb2.Limit(msisdn=local_phone(customer.value), limit_minor=limit_minor)
        ask_leader(caller, overdraft_pb2.SetOverdraftLimitsRequest(currency=currency, limits=[limit]))
