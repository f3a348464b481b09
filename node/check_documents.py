"""Validates configuration documents without a ledger, for `kibubu profile check`.

It reads a JSON object of bodies by kind, and prints a JSON object of errors by kind. A second body of one kind
has a name such as `tariff/sent`.
"""

from __future__ import annotations

import json
import sys

from kibubu_shared.process.config import table_of
from kibubu_shared.process.settings import OperatorTable
from node import installed  # noqa: F401 (it adds the products' documents and kinds of payment)
from node.ledger.tiers import parse_tiers
from node.service.accounts import customer_settings
from node.service.settings.documents import KINDS


def errors_in(bodies: dict[str, str]) -> dict[str, str]:
    """Return the first error. The tiers must precede the `customers` document, which refers to them."""
    for name, body in bodies.items():
        kind = name.partition("/")[0]
        try:
            KINDS[kind]("", body.encode())
            if kind == customer_settings.KIND:
                settings = customer_settings.settings_from(body.encode())
                customer_settings.check_tiers(settings, parse_tiers(bodies["tiers"].encode()))
        except ValueError as error:
            return {kind: str(error)}
    return {}


if __name__ == "__main__":
    given = json.load(sys.stdin)
    table_of(given.pop("operator"), OperatorTable).apply()
    json.dump(errors_in(given), sys.stdout)
