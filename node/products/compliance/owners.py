"""Tells transaction monitoring which accounts belong to one person, so that it never needs an ID number."""

from __future__ import annotations

from collections.abc import Sequence

from kibubu.compliance.v1 import compliance_pb2 as pb

from kibubu_client.currencies import currency_of_ledger
from node.ledger import usage
from node.ledger.columns import Column
from node.products.customers.public import CustomerStates
from node.service.approvals.staff_rules import HOLDERS

_COLUMNS = [int(one) for one in (Column.LEDGER, Column.KIND, Column.TIER, Column.CREATED_NS)]
_HOLDERS = frozenset(map(int, HOLDERS))
_ROWS_AT_ONCE = 256  # Copying rows delays the applying of entries.


def account_owners(states: CustomerStates, numbers: Sequence[int]) -> list[pb.AccountOwner]:
    store, owners = states.store, []
    limits_minor = {
        number: min(tier.payment_maximum_minor, tier.day_minor, tier.week_minor, tier.month_minor)
        for number, tier in store.tiers.by_number.items()
    }
    for first in range(0, len(numbers), _ROWS_AT_ONCE):
        for number, row in store.applied_rows(numbers[first : first + _ROWS_AT_ONCE]).items():
            ledger, kind, tier, created_ns = row.take(_COLUMNS).tolist()
            if kind in _HOLDERS:
                limit_minor = limits_minor.get(tier & usage.TIER_MASK, usage.NO_LIMIT)
                owners.append(pb.AccountOwner(
                    account_number=number, ledger=ledger, kind=kind, create_time_ns=created_ns,
                    owner_account=states.first_account(currency_of_ledger(ledger).letters, number),
                    payment_limit_minor=0 if limit_minor == usage.NO_LIMIT else limit_minor,
                ))  # fmt: skip
    return owners
