"""Generates the manual's page of statuses from the enums and the texts in kibubu_shared/admin/status_texts.toml."""

from __future__ import annotations

from collections.abc import Iterator
from enum import IntEnum

from kibubu_client.currencies import CURRENCIES
from kibubu_shared.admin import status_texts
from node.ledger.statuses import CommandStatus, PaymentStatus, Status
from node.payments.status_categories import GSMA
from node.service.rpc.codec import CustomerStatus
from ussd_edge.menu import texts
from ussd_edge.menu.answers import Answer
from ussd_edge.menu.refusals import REFUSED, refused
from ussd_edge.menu.words import Words

_INTRODUCTION = """\
# Statuses

This page explains every result that Kibubu can return, and what to do about it. It is generated from the code.

## Call errors

A gRPC error says whether the request may have been applied:

| gRPC status | Was it applied? | What to do |
|---|---|---|
| `UNAVAILABLE`, `RESOURCE_EXHAUSTED` | No. | Retry. |
| `DEADLINE_EXCEEDED` | Unknown. | Retry with the same ID. Kibubu never applies an ID twice. |
| `INVALID_ARGUMENT` | No. | Correct the field that the message names. |

A business refusal is not a call error. It is a normal response with one of the statuses below.
If a request breaks several rules, its status names the first one.

A retry with the same ID returns the recorded result, even if that was a refusal. After you have fixed the cause of a
refusal, send the request with a new ID.
"""
_SECTIONS: tuple[tuple[str, type[IntEnum], str], ...] = (
    ("Payments", PaymentStatus, "A payment has moved its money only if its status is `ok`."),
    ("Registration and PIN resets", CustomerStatus, "These calls can also return the statuses of payments."),
    ("Transfers", Status, "These are the results of raw transfers, and of the transfers that make up a payment."),
    ("Commands", CommandStatus, "These are the results of changes to accounts, PINs and documents."),
)


def statuses() -> str:
    explanations = status_texts.all_texts()
    lines = [_INTRODUCTION]
    for title, enum, about in _SECTIONS:
        lines += [f"## {title}", "", about, "", *_explained(enum, explanations[enum.__name__]), ""]
    return "\n".join([*lines, *_as_shown_to_others()]) + "\n"


def _explained(enum: type[IntEnum], explanations: dict[str, list[str]]) -> Iterator[str]:
    differing = {status.name.lower() for status in enum} ^ set(explanations)
    assert not differing, f"add or remove these statuses under [{enum.__name__}] in {status_texts.FILE}: {differing}"
    yield from ("| Code | Status | Meaning | Remedy |", "|---|---|---|---|")
    for status in enum:
        meaning, remedy = explanations[status.name.lower()]
        yield f"| {status} | `{status.name.lower()}` | {meaning} | {remedy} |"


def _as_shown_to_others() -> Iterator[str]:
    yield from ("## Payment statuses on the phone and in the GSMA API", "")
    yield from ("The last column is the error code of the GSMA Mobile Money API 1.2.0.", "")
    yield from ("| Status | Text on the phone | GSMA error |", "|---|---|---|")
    words = Words(CURRENCIES["KES"], texts.ENGLISH, customer_care="234")
    for status in PaymentStatus:
        name = status.name.lower()
        screen = refused(words, Answer(name)) if name in REFUSED else ""
        if screen or GSMA[status].code:
            yield f"| `{name}` | {screen} | {GSMA[status].code} |"
