"""Resolves the accounts that an API caller names, with or without a currency, and checks what a key may do and see."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple

from kibubu.business.v1.accounts_pb2 import Consent
from kibubu.business.v1.common_pb2 import (
    REASON_FORBIDDEN,
    REASON_NO_CONSENT,
    REASON_NOT_FOUND,
    REASON_UNAUTHENTICATED,
    Credential,
    Party,
)
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_PAY_OUT, RIGHT_READ, RIGHT_REVERSE, Right
from kibubu.business.v1.operations_pb2 import Operation

from kibubu_client.currencies import BY_NUMBER, CURRENCIES
from kibubu_client.phones import normalised
from node.ledger.columns import Column
from node.ledger.statuses import PaymentKind
from node.payments.kinds import BUSINESS_KEYS
from node.service.api_keys.keys import ApiKey, Keys, OwnAccount
from node.service.operations.operation_limits import NUMBER_CHARACTERS_MAX
from node.service.operations.refusals import RefusedError
from node.service.payments.parties import OutsideParty
from node.service.payments.view import LedgerView
from node.service.statements.customer_statements import NUMBER_KEYS

CREDENTIAL = "credential"  # the field of every refusal that concerns the API key itself
BANK_ACCOUNT, BILLER_ACCOUNT, SENDER = "bank_account", "biller_account", "outside_sender"  # kinds of outside parties
BY_CONSENT = "consent"  # the kind of party that stands for the account of an active mandate or link
_OUTSIDE_KINDS: dict[int, str] = {PaymentKind.PAY_UTILITY: BILLER_ACCOUNT, PaymentKind.SEND_TO_WALLET: "msisdn"}
_SHOWN = (*BUSINESS_KEYS, "msisdn", "walletid")
_HANDLES = {"short_code": BUSINESS_KEYS, **{kind: (kind,) for kind in _SHOWN}}


def key_of(keys: Keys, credential: Credential) -> ApiKey:
    key = keys.check(credential)
    if key is None:
        raise RefusedError(REASON_UNAUTHENTICATED, CREDENTIAL, "is wrong or expired, or its API key has been revoked")
    return key


def require(key: ApiKey, right: Right.ValueType, *instead: Right.ValueType) -> None:
    """Raise RefusedError unless the key has at least one of these rights."""
    if right not in key.rights and key.rights.isdisjoint(instead):
        names = (Right.Name(one).removeprefix("RIGHT_").lower().replace("_", " ") for one in (right, *instead))
        raise RefusedError(
            REASON_FORBIDDEN, CREDENTIAL, f"this API key does not have the right to {' or '.join(names)}"
        )


def own_account(key: ApiKey, account_number: int) -> OwnAccount | None:
    return key.by_account_number.get(account_number)


def is_still_allowed(keys: Keys, operation: Operation) -> bool:
    """Return whether the key that ordered a payment is still valid and has the needed account and right."""
    key, right = keys.find(operation.key_id), RIGHT_PAY_OUT
    if operation.order.HasField("reverse"):
        right = RIGHT_REVERSE
    elif operation.spending.is_of_customer:
        right = RIGHT_COLLECT
    return key is not None and right in key.rights and own_account(key, operation.account_number) is not None


def require_still_allowed(keys: Keys, operation: Operation) -> None:
    if not is_still_allowed(keys, operation):
        raise RefusedError(
            REASON_FORBIDDEN,
            "",
            "the API key that ordered this operation was revoked, or has lost the account or the right",
        )


def concerns(key: ApiKey, operation: Operation) -> bool:
    if operation.business != key.business:
        return False
    number = operation.account_number
    return operation.key_id == key.key_id or not number or own_account(key, number) is not None


def named_account(key: ApiKey, party: Party, currency: str) -> OwnAccount | None:
    """Return the first of the key's accounts that matches the party. An empty kind, number or currency matches any."""
    kind, number = party.kind, party.number
    if kind != "msisdn":
        for own in key.accounts:
            if number in ("", own.number) and kind in ("", "short_code", own.kind) and currency in ("", own.currency):
                return own
    return None


def read_phones(view: LedgerView, named: Iterable[tuple[Party, str]]) -> list[int]:
    """Return the accounts of the phone numbers among these parties and currencies, and cache what `find` reads."""
    found = [
        view.parties.account(CURRENCIES[currency].number, "msisdn", normalised(number, currency))
        for one, currency in named
        if one.kind == "msisdn" and currency in CURRENCIES and len(number := one.number) <= NUMBER_CHARACTERS_MAX
    ]
    accounts = [one for one in found if view.store.account_kind(one)]
    for account in accounts:
        view.parties.name_of(account)
    return accounts


def find(view: LedgerView, key: ApiKey, party: Party, currency: str) -> Party:
    """Resolve a party, adding its name and account number. The account number is 0 if there is no such account."""
    fill(found := Party(), view, key, party, currency)
    return found


def fill(found: Party, view: LedgerView, key: ApiKey, party: Party, currency: str) -> int:
    """Write the result of `find` into an empty party, which saves copying it. Return the account number."""
    kind, number, account = party.kind, party.number, 0
    if (own := named_account(key, party, currency)) is not None:
        kind, number, account = own.kind, own.number, own.account_number
    elif currency in CURRENCIES and len(number) <= NUMBER_CHARACTERS_MAX:
        number = (normalised(number, currency) or number) if kind == "msisdn" else number
        for handle in _HANDLES.get(kind, ()):
            if account := view.parties.account(CURRENCIES[currency].number, handle, number):
                kind = handle
                break
    if party.also and not agree(view, key, party, currency, account):
        account = 0
    found.kind, found.number = kind[:NUMBER_CHARACTERS_MAX], number[:NUMBER_CHARACTERS_MAX]
    found.name, found.account_number = view.parties.name_of(account), account
    return account


def agree(view: LedgerView, key: ApiKey, party: Party, currency: str, account: int) -> bool:
    """Return whether all of the party's additional identifiers refer to this account."""
    return all(find(view, key, other, currency).account_number == account for other in party.also)


def party_of(view: LedgerView, account: int) -> Party:
    """Describe an account as a party, preferring a short code to a phone number. Operator accounts have neither."""
    for kind in _SHOWN:
        if number := view.parties.handle_of(account, kind):
            return Party(kind=kind, number=number, name=view.parties.name_of(account), account_number=account)
    return Party(account_number=account)


def outside_payee(kind: int, party: OutsideParty) -> Party:
    """Describe the payee of a payment of this kind through a partner."""
    return Party(
        kind=_OUTSIDE_KINDS.get(kind, BANK_ACCOUNT), number=party.number, name=party.name,
        institution=party.institution, institution_name=party.institution_name,
    )  # fmt: skip


def outside_sender(name: str, number: str, institution_name: str) -> Party:
    """Describe a sender at a partner. Its kind cannot be paid, because the number may be a bank account's."""
    return Party(kind=SENDER, number=number, name=name, institution_name=institution_name)


def shown_to(key: ApiKey, consent: Consent) -> Consent:
    """Remove the one-time code unless the key may collect, because the code can be redeemed for cash at any agent."""
    if RIGHT_COLLECT not in key.rights:
        consent.code = ""
    return consent


class Delegation(NamedTuple):
    """A way in which a customer lets a business name or read the customer's account."""

    account_of: Callable[[LedgerView, ApiKey, Party, str], Party | None]  # for a party of the kind BY_CONSENT
    allows_reading: Callable[[LedgerView, ApiKey, int], bool]


DELEGATIONS: list[Delegation] = []  # filled by products


def find_account(view: LedgerView, key: ApiKey, party: Party, currency: str = "") -> Party | None:
    if party.kind == BY_CONSENT:
        return next(filter(None, (one.account_of(view, key, party, currency) for one in DELEGATIONS)), None)
    if (own := named_account(key, party, currency)) is not None:
        currency = own.currency
    for letters in [currency] if currency else _currencies(view, key, party):
        found = find(view, key, party, letters)
        if view.parties.kind_of(found.account_number) in NUMBER_KEYS:
            return found
    return None


def _currencies(view: LedgerView, key: ApiKey, party: Party) -> list[str]:
    """Return the currencies in which to look for the party: the key's own, then those of its country code.

    Only a phone number with a country code is looked up abroad, because 0772000001 is a different person there.
    """
    abroad = view.store.currencies if party.kind == "msisdn" else ()
    digits = "".join(filter(str.isdecimal, party.number)).removeprefix("00")
    fitting = (one.letters for one in abroad if normalised(party.number, one.letters) == digits)
    return list(dict.fromkeys([*(own.currency for own in key.accounts), *fitting]))


def require_account(view: LedgerView, key: ApiKey, party: Party, currency: str = "", field: str = "account") -> Party:
    found = find_account(view, key, party, currency)
    if found is None:
        raise RefusedError(REASON_NOT_FOUND, field, "there is no such account")
    return found


def require_own_account(view: LedgerView, key: ApiKey, party: Party, currency: str, field: str) -> Party:
    """Return one of the key's own accounts, identified by its short code. Raise RefusedError for any other account."""
    number = (find_account(view, key, party, currency) or Party()).account_number
    account = own_account(key, number)
    if account is None:
        raise RefusedError(REASON_FORBIDDEN, field, "must be one of this API key's accounts in that currency")
    return Party(kind=account.kind, number=account.number, name=view.parties.name_of(number), account_number=number)


def currency_of(view: LedgerView, account: int) -> str:
    return BY_NUMBER[int(view.store.columns[account, Column.LEDGER])].letters


def may_read(view: LedgerView, key: ApiKey, account: int) -> bool:
    is_own = own_account(key, account) is not None
    return RIGHT_READ in key.rights and (is_own or any(one.allows_reading(view, key, account) for one in DELEGATIONS))


def require_reading(view: LedgerView, key: ApiKey, account: int) -> None:
    require(key, RIGHT_READ)
    if not may_read(view, key, account):
        raise RefusedError(
            REASON_NO_CONSENT, "account", "is not one of this API key's accounts, and no account link allows reading it"
        )
