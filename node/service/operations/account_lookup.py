"""Finds the account that an API caller names, usually without a currency, and checks who may read it."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from kibubu.business.v1.common_pb2 import REASON_FORBIDDEN, REASON_NO_CONSENT, REASON_NOT_FOUND, Party
from kibubu.business.v1.keys_pb2 import RIGHT_READ, Key

from kibubu_client.currencies import BY_NUMBER
from kibubu_client.phones import normalised
from node.ledger.columns import Column
from node.service.operations import parties
from node.service.operations.refusals import RefusedError
from node.service.payments.view import LedgerView
from node.service.statements.names import NUMBER_KEYS

BY_CONSENT = "consent"  # the kind of party that stands for the account of an active mandate or link


class Delegation(NamedTuple):
    """A way in which a customer lets a business name or read the customer's account."""

    account_of: Callable[[LedgerView, Key, Party, str], Party | None]  # for a party of the kind BY_CONSENT
    allows_reading: Callable[[LedgerView, Key, int], bool]


DELEGATIONS: list[Delegation] = []  # filled by products


def find(view: LedgerView, key: Key, party: Party, currency: str = "") -> Party | None:
    if party.kind == BY_CONSENT:
        return next(filter(None, (one.account_of(view, key, party, currency) for one in DELEGATIONS)), None)
    if (own := parties.named_account(key, party, currency)) is not None:
        currency = own.currency
    for letters in [currency] if currency else _currencies(view, key, party):
        found = parties.find(view, key, party, letters)
        if view.parties.kind_of(found.account_number) in NUMBER_KEYS:
            return found
    return None


def _currencies(view: LedgerView, key: Key, party: Party) -> list[str]:
    """Return the currencies in which to look for the party: the key's own, then those of its country code.

    Only a phone number with a country code is looked up abroad, because 0772000001 is a different person there.
    """
    abroad = view.store.currencies if party.kind == "msisdn" else ()
    digits = "".join(filter(str.isdecimal, party.number)).removeprefix("00")
    fitting = (one.letters for one in abroad if normalised(party.number, one.letters) == digits)
    return list(dict.fromkeys([*(own.currency for own in key.accounts), *fitting]))


def needed(view: LedgerView, key: Key, party: Party, currency: str = "", field: str = "account") -> Party:
    found = find(view, key, party, currency)
    if found is None:
        raise RefusedError(REASON_NOT_FOUND, field, "there is no such account")
    return found


def own(view: LedgerView, key: Key, party: Party, currency: str, field: str) -> Party:
    """Return one of the key's own accounts, identified by its short code. Raise RefusedError for any other account."""
    number = (find(view, key, party, currency) or Party()).account_number
    account = parties.own_account(key, number)
    if account is None:
        raise RefusedError(REASON_FORBIDDEN, field, "must be one of this API key's accounts in that currency")
    return Party(kind=account.kind, number=account.number, name=view.parties.name_of(number), account_number=number)


def currency_of(view: LedgerView, account: int) -> str:
    return BY_NUMBER[int(view.store.columns[account, Column.LEDGER])].letters


def may_read(view: LedgerView, key: Key, account: int) -> bool:
    is_own = parties.own_account(key, account) is not None
    return RIGHT_READ in key.rights and (is_own or any(one.allows_reading(view, key, account) for one in DELEGATIONS))


def require_reading(view: LedgerView, key: Key, account: int) -> None:
    parties.require(key, RIGHT_READ)
    if not may_read(view, key, account):
        raise RefusedError(
            REASON_NO_CONSENT, "account", "is not one of this API key's accounts, and no account link allows reading it"
        )
