"""Parses two policies on fees: who bears a biller's or merchant's fee, and whether a reversal refunds the fee.

Who bears the fee is a document of kind `biller`. Its key is the currency, handle and number, such as
KES/paybill/888880.

For reversals, each currency has a document of kind `reversal_fees`. It has a line for each kind of payment, such as
`send_money = "always"`.
"""

from __future__ import annotations

import re
import tomllib
from enum import StrEnum

from kibubu_client.currencies import CURRENCIES
from node.ledger.statuses import PaymentKind
from node.payments.document_rules import parse_toml
from node.payments.kinds import KINDS
from node.payments.prices import BEARERS

BILLER_KIND = "biller"
HANDLES = ("paybill", "till")
_BILLER_KEY = re.compile(rf"[A-Z]{{3}}/({'|'.join(HANDLES)})/[0-9A-Za-z_.-]{{1,32}}", re.ASCII)

REVERSAL_FEES_KIND = "reversal_fees"


def biller_key_of(currency: str, handle: str, number: str) -> str:
    return f"{currency}/{handle}/{number}"


def parse_biller(body: bytes) -> str:
    """Return who bears the fee; "shared" follows the tariff's table. Raise ValueError if the document is invalid."""
    try:
        raw = tomllib.loads(body.decode())
    except (UnicodeDecodeError, tomllib.TOMLDecodeError, RecursionError) as error:
        raise ValueError(f"biller: {error}") from error
    if set(raw) != {"bearer"} or raw["bearer"] not in BEARERS:
        raise ValueError(f"bearer: must be one of {', '.join(BEARERS)}, and nothing else may be there")
    return str(raw["bearer"])


def check_biller_document(key: str, body: bytes) -> str:
    if not _BILLER_KEY.fullmatch(key):
        raise ValueError(f"key: must be currency, paybill or till, and number, as KES/paybill/888880, is {key[:70]!r}")
    parse_biller(body)
    return key


class FeeReturn(StrEnum):
    ON_REQUEST = "on_request"  # only when an operator proposes it; the default
    ALWAYS = "always"  # also automatically, with the reversal that completes the whole amount
    NEVER = "never"


def parse_reversal_fees(body: bytes, *, is_stored: bool = False) -> dict[int, FeeReturn]:
    """Return the policy for each `PaymentKind`. Raise ValueError, naming the field and the rule, if it is invalid.

    A stored document may name the kind of a product that this node does not have. That entry is ignored.
    """
    table = parse_toml(body)
    # A voucher can be reversed once it has been redeemed into an account.
    kinds = (*(terms.kind for terms in KINDS.values() if terms.is_reversible), PaymentKind.SEND_TO_UNREGISTERED)
    reversible = {kind.name.lower(): kind for kind in kinds}
    for name, value in table.items():
        if name not in reversible and not is_stored:
            raise ValueError(f"{name[:40]!r}: must be a kind that can be reversed: {', '.join(reversible)}")
        if value not in tuple(FeeReturn):
            raise ValueError(f"{name}: must be one of {', '.join(FeeReturn)}")
    return {reversible[name]: FeeReturn(value) for name, value in table.items() if name in reversible}


def check_reversal_fees_document(key: str, body: bytes) -> str:
    if key not in CURRENCIES:
        raise ValueError(f"key: must be a currency, as KES, is {key[:40]!r}")
    parse_reversal_fees(body)
    return key
