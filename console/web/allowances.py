"""This module reads the daily amounts that one user may move without approval.

The leader enforces them, and pages only display them.
"""

from __future__ import annotations

import tomllib

from kibubu.config.v1 import config_pb2

from console.languages import N_
from console.web.context import RequestContext
from kibubu_client.currencies import Currency

KIND = "allowances"
NAMES = {"float": N_("Float"), "reversal": N_("Reversals"), "bulk": N_("Bulk payments")}


def allowances_minor(ctx: RequestContext, currency: Currency) -> dict[str, int]:
    found = ctx.ask(config_pb2.GetDocumentRequest(kind=KIND, key=currency.letters))
    table = tomllib.loads(found.document.body.decode())
    return {name: currency.minor(table.get(name, 0)) for name in NAMES}
