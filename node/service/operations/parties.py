"""Resolves the accounts that an API caller names, and checks what an API key may do and see."""

from __future__ import annotations

from kibubu.business.v1.accounts_pb2 import Consent
from kibubu.business.v1.common_pb2 import REASON_FORBIDDEN, REASON_UNAUTHENTICATED, Credential, Party
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_PAY_OUT, RIGHT_REVERSE, Key, KeyAccount, Right
from kibubu.business.v1.operations_pb2 import Operation

from kibubu_client.currencies import CURRENCIES
from kibubu_client.phones import normalised
from node.ledger.statuses import PaymentKind
from node.payments.kinds import BUSINESS_KEYS
from node.service.api_keys.keys import Keys
from node.service.operations.operation_limits import NUMBER_CHARACTERS_MAX
from node.service.operations.refusals import RefusedError
from node.service.payments.outside import OutsideParty
from node.service.payments.view import LedgerView

CREDENTIAL = "credential"  # the field of every refusal that concerns the API key itself
BANK_ACCOUNT, BILLER_ACCOUNT, SENDER = "bank_account", "biller_account", "outside_sender"  # kinds of outside parties
_OUTSIDE_KINDS: dict[int, str] = {PaymentKind.PAY_UTILITY: BILLER_ACCOUNT, PaymentKind.SEND_TO_WALLET: "msisdn"}
_SHOWN = (*BUSINESS_KEYS, "msisdn", "walletid")
_HANDLES = {"short_code": BUSINESS_KEYS, **{kind: (kind,) for kind in _SHOWN}}


def key_of(keys: Keys, credential: Credential) -> Key:
    key = keys.check(credential)
    if key is None:
        raise RefusedError(REASON_UNAUTHENTICATED, CREDENTIAL, "is wrong or expired, or its API key has been revoked")
    return key


def require(key: Key, right: Right.ValueType, *instead: Right.ValueType) -> None:
    """Raise RefusedError unless the key has at least one of these rights."""
    if right not in key.rights and not any(other in key.rights for other in instead):
        names = (Right.Name(one).removeprefix("RIGHT_").lower().replace("_", " ") for one in (right, *instead))
        raise RefusedError(
            REASON_FORBIDDEN, CREDENTIAL, f"this API key does not have the right to {' or '.join(names)}"
        )


def own_account(key: Key, account_number: int) -> KeyAccount | None:
    for account in key.accounts[:]:  # Slicing a protobuf list is much faster than iterating over it.
        if account.account_number == account_number:
            return account
    return None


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


def concerns(key: Key, operation: Operation) -> bool:
    if operation.business != key.business:
        return False
    number = operation.account_number
    return operation.key_id == key.key_id or not number or own_account(key, number) is not None


def named_account(key: Key, party: Party, currency: str) -> KeyAccount | None:
    """Return the first of the key's accounts that matches the party. An empty kind, number or currency matches any."""
    kind, number = party.kind, party.number
    if kind != "msisdn":
        for own in key.accounts[:]:
            if number in ("", own.number) and kind in ("", "short_code", own.kind) and currency in ("", own.currency):
                return own
    return None


def find(view: LedgerView, key: Key, party: Party, currency: str) -> Party:
    """Resolve a party, adding its name and account number. The account number is 0 if there is no such account."""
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
    most = NUMBER_CHARACTERS_MAX
    return Party(kind=kind[:most], number=number[:most], name=view.parties.name_of(account), account_number=account)


def agree(view: LedgerView, key: Key, party: Party, currency: str, account: int) -> bool:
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


def shown_to(key: Key, consent: Consent) -> Consent:
    """Remove the one-time code unless the key may collect, because the code can be redeemed for cash at any agent."""
    if RIGHT_COLLECT not in key.rights:
        consent.code = ""
    return consent
