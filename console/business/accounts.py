"""This module identifies a business user by their API key.

The leader, not the console, therefore decides which accounts they see, what they may do, and what needs approval within
their business.
"""

from __future__ import annotations

from typing import Any

from kibubu.business.v1 import accounts_pb2, keys_pb2
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.keys_pb2 import Key, KeyAccount

from console.errors import RefusedError
from console.languages import N_
from console.web.context import RequestContext
from kibubu_client.phones import national, normalised

_HIDDEN_DIGITS, _LAST_DIGITS, _PHONE_DIGITS_MIN = 5, 3, 9


def ask_with_key(ctx: RequestContext, request: Any) -> Any:
    """Send the request to the leader with the user's API key."""
    request.credential.CopyFrom(ctx.credential)
    return ctx.ask(request)


def own_key(ctx: RequestContext) -> Key:
    key: Key = ask_with_key(ctx, keys_pb2.CheckCredentialRequest()).key
    if not key.accounts or keys_pb2.RIGHT_READ not in key.rights:
        raise RefusedError(N_("Your access is pending approval or has been revoked. Contact the operator."), status=403)
    return key


def own_account(ctx: RequestContext) -> tuple[Key, KeyAccount]:
    """Return the user's key and the account that the form names, or the key's first account if it names none."""
    key = own_key(ctx)
    for account in key.accounts:
        if ctx.text("account") in ("", str(account.account_number)):
            return key, account
    raise RefusedError(N_("Choose an option from the list."), field="account", status=404)


def party_of(account: KeyAccount) -> Party:
    return Party(kind=account.kind, number=account.number)


def balance_of(ctx: RequestContext, account: KeyAccount) -> accounts_pb2.Account:
    request = accounts_pb2.GetAccountRequest(account=party_of(account), currency=account.currency)
    found: accounts_pb2.Account = accepted(ask_with_key(ctx, request)).account
    return found


def accepted(answer: Any) -> Any:
    """Return the response, or raise RefusedError if it contains a refusal."""
    if answer.HasField("refusal"):
        raise RefusedError(N_("The ledger rejected the request: {rule}."), rule=rule_of(answer.refusal))
    return answer


def rule_of(refusal: Any) -> str:
    return str(refusal.rule.replace("_", " ") or f"{refusal.field} {refusal.sentence}".strip()).rstrip(".")


def shortened(handle: str, letters: str) -> str:
    """Return the masked number of an account's handle, or "" for a handle that is not a number."""
    return masked(national(handle, letters)) if handle.isdecimal() else ""


def masked(number: str) -> str:
    """Mask a phone number as 07*****002. A shop needs to tell its customers apart, but not to call them."""
    if len(number) < _PHONE_DIGITS_MIN and not normalised(number, ""):  # Some countries have shorter numbers.
        return number
    return number[: -_HIDDEN_DIGITS - _LAST_DIGITS] + "*" * _HIDDEN_DIGITS + number[-_LAST_DIGITS:]
