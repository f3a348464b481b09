"""This module declares the overdraft's part of the menu tree. overdraft.py implements the journeys."""

from __future__ import annotations

from ussd_edge.menu.texts import N_
from ussd_edge.menu.tree import Journey, Menu

SHOW = Journey(N_("Limit and debt"))
OPT_IN = Journey(N_("Opt in"))
OPT_OUT = Journey(N_("Opt out"))
OVERDRAFT = Menu(N_("Overdraft"), N_("Overdraft"), (SHOW, OPT_IN, OPT_OUT))
