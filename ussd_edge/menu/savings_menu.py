"""This module declares the savings part of the menu tree. savings.py implements the journeys that make no payment."""

from __future__ import annotations

import re
from dataclasses import replace

from kibubu_client.amounts import typed_minor
from ussd_edge.menu import texts
from ussd_edge.menu.fields import AMOUNT, CHOICE, Field
from ussd_edge.menu.orders import Kind, Order
from ussd_edge.menu.texts import N_
from ussd_edge.menu.tree import Journey, MakeOrder, Menu

DAYS = Field(
    N_("Enter number of days"), lambda text, _: bool(re.fullmatch("[1-9][0-9]{0,2}", text)), texts.NOT_A_CHOICE
)
TARGET = replace(AMOUNT, prompt=N_("Enter your target in {currency}"))


def _move(kind: Kind) -> MakeOrder:
    return lambda given, who: Order(kind, "", typed_minor(given[0], who.currency))


SAVE = Journey(N_("Save money"), (AMOUNT,), _move(Kind.SAVE))
WITHDRAW = Journey(N_("Move to wallet"), (AMOUNT,), _move(Kind.WITHDRAW_SAVINGS))
BALANCE = Journey(N_("Check balance"))
START_LOCK = Journey(N_("Start a lock"), (DAYS, TARGET))
ADD_TO_LOCK = Journey(N_("Add money"), (AMOUNT,), _move(Kind.LOCK_SAVINGS))
UNLOCK = Journey(N_("Unlock early"))
RATES = Journey(N_("Rates"), last=CHOICE)
DECLINE = Journey(N_("Decline interest"))
ACCEPT = Journey(N_("Accept interest"))
OPEN = Journey(N_("Open savings"))

LOCKED = Menu(N_("Locked savings"), N_("Locked savings"), (START_LOCK, ADD_TO_LOCK, UNLOCK))
INTEREST = Menu(N_("Interest"), N_("Interest"), (RATES, DECLINE, ACCEPT))
MENU = Menu(N_("Savings"), N_("Savings"), (SAVE, WITHDRAW, BALANCE, LOCKED, INTEREST, OPEN))
