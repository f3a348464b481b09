"""This module declares the menu of standing orders. standing_orders.py implements its journeys."""

from __future__ import annotations

import re
from dataclasses import replace

from kibubu_client import phones
from ussd_edge.menu import fields, texts
from ussd_edge.menu.fields import Field
from ussd_edge.menu.orders import Kind
from ussd_edge.menu.texts import N_
from ussd_edge.menu.tree import Journey, Menu

FREQUENCY = Field(N_("How often?"), lambda text, _: text in ("1", "2", "3"), texts.NOT_A_CHOICE)
FIRST_DAY = Field(
    N_("Enter the day of the first payment, 1 to 31"),
    lambda text, _: re.fullmatch("0?[1-9]|[12][0-9]|3[01]", text) is not None,
    N_("A day is a number from 1 to 31."),
)
_SCHEDULE = (fields.AMOUNT, FREQUENCY, FIRST_DAY)
_ORDER = replace(fields.CONSENT)

# The fields are copies, because the originals come with lists whose keys lead to a single payment.
TO_PERSON = Journey(N_("New: to a person"), (replace(fields.NUMBER), *_SCHEDULE))
TO_TILL = Journey(N_("New: to a till"), (replace(fields.TILL), *_SCHEDULE))
TO_BILL = Journey(N_("New: to a bill"), (replace(fields.PAYBILL), replace(fields.REFERENCE), *_SCHEDULE))
TO_SAVINGS = Journey(N_("New: to my savings"), _SCHEDULE)
RESUME = Journey(N_("Approve or resume"), (_ORDER,))
PAUSE = Journey(N_("Pause"), (_ORDER,), last=fields.YES)
CANCEL = Journey(N_("View or cancel"), (_ORDER,), last=fields.YES)

MENU = Menu(
    N_("Standing orders"), N_("Standing orders"), (TO_PERSON, TO_TILL, TO_BILL, TO_SAVINGS, RESUME, PAUSE, CANCEL)
)
STANDARD_MENU = Menu(MENU.item, MENU.title, (TO_PERSON, TO_TILL, TO_BILL, RESUME, PAUSE, CANCEL, TO_SAVINGS))


def shown_payee(kind: int, payee: str, currency: str) -> str:
    """Return a stored order's payee, without the last digits of a phone number.

    A step-up challenge may ask for those digits, and whoever holds the SIM can read the orders without the PIN.
    """
    return f"{phones.national(payee, currency)[:-3]}***" if kind == Kind.SEND_MONEY else payee
