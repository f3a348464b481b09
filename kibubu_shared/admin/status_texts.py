"""Explains the ledger's statuses in words, for error messages and for the manual's page of statuses."""

from __future__ import annotations

import functools
import tomllib
from pathlib import Path
from typing import Literal

FILE = Path(__file__).with_name("status_texts.toml")
StatusKind = Literal["PaymentStatus", "CustomerStatus", "Status", "CommandStatus"]
_ID_WAS_USED = ("payment_id_used_for_another_payment", "id_used_for_another_transfer", "id_used_outside_this_chain")


@functools.cache
def all_texts() -> dict[str, dict[str, list[str]]]:
    """Return the meaning and the remedy of every status, by the name of its enum and then by its own name."""
    return tomllib.loads(FILE.read_text(encoding="utf-8"))


def explanation(status: str, kind: StatusKind) -> str:
    """Return a status's meaning and remedy as sentences, or "" for a status that only a newer node has.

    Several enums use the same name with different meanings, so `kind` is searched first.
    """
    for texts in (all_texts()[kind], *all_texts().values()):
        if status in texts:
            meaning, remedy = texts[status]
            return f"{meaning} {remedy.removeprefix('None.').strip()}".strip()
    return ""


def refusal_text(status: str, kind: StatusKind, detail: str = "", *, moves_money: bool = False) -> str:
    """Return the message for a refused request: the status name, any `detail` in brackets, and the explanation.

    Set `moves_money` for a payment or a transfer. The message then also says whether money moved.
    """
    head = f"refused: {status} ({detail})" if detail else f"refused: {status}"
    words = explanation(status, kind)
    if moves_money and status in _ID_WAS_USED:  # This may be a mistyped retry of a request that did pay.
        words += " The earlier request with this ID may have moved money: check the statement before you use a new ID."
    elif moves_money and words and not words.startswith("Pending:"):
        words += " This request moved no money."
    return f"{head}. {words}" if words else head
