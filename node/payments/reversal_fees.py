"""Parses the policy on whether a reversal refunds the payer's fee.

Each currency has a document of kind `reversal_fees`, with a line for each kind of payment, such as `send_money =
"always"`.
"""

from __future__ import annotations

from enum import StrEnum

from kibubu_client.currencies import CURRENCIES
from node.ledger.statuses import PaymentKind
from node.payments.document_rules import parse_toml
from node.payments.kinds import KINDS

KIND = "reversal_fees"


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


def check_document(key: str, body: bytes) -> str:
    if key not in CURRENCIES:
        raise ValueError(f"key: must be a currency, as KES, is {key[:40]!r}")
    parse_reversal_fees(body)
    return key
