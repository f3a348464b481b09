"""Defines the Daraja data stored with an operation, and converts IDs, times and parties to Daraja's formats."""

from __future__ import annotations

import re
import time
from collections.abc import Collection
from functools import lru_cache
from typing import Literal

import msgspec
from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.keys_pb2 import KeyAccount
from kibubu.business.v1.operations_pb2 import Operation

from api_edge.fields import Fields
from api_edge.refusals import refused
from api_edge.request import Request
from kibubu_client.country_clock import clock_of, home_clock

Kind = Literal["stk", "b2c", "b2b", "reversal", "enquiry", "standingorder"]
_ID = re.compile(r"(?:ws_CO|AG_[0-9]{8})_([0-9a-f]{32})")


class DarajaContext(msgspec.Struct, frozen=True, omit_defaults=True):
    """The request details needed to render an operation's callback.

    It is stored permanently, so new fields need defaults.
    """

    kind: Kind
    timeout_url: str = ""
    occasion: str = ""
    parameters: dict[str, str | int] = {}  # the result of a balance or status enquiry


def context_of(operation: Operation) -> DarajaContext:
    return msgspec.json.decode(operation.context, type=DarajaContext)


def checkout_id(operation: Operation) -> str:
    return f"ws_CO_{operation.operation_id.hex()}"


def conversation_id(operation: Operation) -> str:
    return f"AG_{home_clock().local(operation.create_time_ns):%Y%m%d}_{operation.operation_id.hex()}"


def operation_id_in(text: str) -> bytes:
    """Return the operation ID inside a checkout or conversation ID, or empty bytes if the text is neither."""
    match = _ID.fullmatch(text)
    return bytes.fromhex(match[1]) if match else b""


def timestamp(time_ns: int, currency: str) -> int:
    return _digits(time_ns // 1_000_000_000 + clock_of(currency).offset_s)


@lru_cache(maxsize=64)  # under load, thousands of callbacks share the same second
def _digits(local_s: int) -> int:
    return int(time.strftime("%Y%m%d%H%M%S", time.gmtime(local_s)))


def choice(fields: Fields, name: str, choices: Collection[str], default: str | None = None) -> str:
    """Reads a choice regardless of letter case, outer spaces and the spelling `Canceled`, as client libraries vary."""
    given = fields.text(name, default, or_number=True).strip().lower().replace("canceled", "cancelled")
    return next((one for one in choices if one.lower() == given), "") or fields.choice(name, choices, default)


def public_name(party: Party) -> str:
    return f"{party.number} - {party.name}"


def own_account(request: Request, fields: Fields, name: str, preferred_kind: str = "paybill") -> KeyAccount:
    """Return the key's account whose short code is in the field `name`, or raise RefusedError.

    Daraja requests have no currency, so this account determines it. `preferred_kind` decides between a till and a
    paybill with the same number.
    """
    number = fields.text(name, or_number=True)
    accounts = [account for account in request.key.accounts if account.number == number]
    if not accounts:
        raise refused(common.REASON_FORBIDDEN, name, "must be a short code of this key")
    return min(accounts, key=lambda account: account.kind != preferred_kind)


def party_of(account: KeyAccount) -> Party:
    return Party(kind=account.kind, number=account.number)
