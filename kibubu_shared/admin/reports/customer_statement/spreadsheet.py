"""Writes a customer's statement of any length as CSV: the payments, newest first, then the two balances."""

from __future__ import annotations

import csv
import re
from operator import itemgetter
from pathlib import Path
from tempfile import TemporaryFile

from kibubu.ledger.v1.ledger_pb2 import StatementLine

from kibubu_client.currencies import Currency
from kibubu_shared.admin.atomic_file import atomic_path
from kibubu_shared.admin.money import plain
from kibubu_shared.admin.reports.customer_statement import wording
from kibubu_shared.admin.reports.customer_statement.reading import CustomerStatement
from kibubu_shared.admin.reports.statement_files import no_formula

_TITLES = (
    "time", "receipt", "kind", "name", "number", "reference", "in", "out", "fee", "commission", "balance", "currency",
    "status", "reserved",
)  # fmt: skip
_CELLS = itemgetter(*_TITLES)
_PHONE = re.compile(r"^(0[0-9]{3,4})([0-9]{6})$", re.ASCII)


def write_csv(path: Path, statement: CustomerStatement) -> None:
    """Write the statement. Each tax adds a column, so the rows wait in a file until all taxes are known."""
    currency, totals = statement.currency, statement.totals
    with (
        atomic_path(path) as partial,
        partial.open("w", encoding="utf-8-sig", newline="") as file,  # Excel needs the mark for names beyond ASCII.
        TemporaryFile("w+", encoding="utf-8", newline="", dir=partial.parent) as body,
    ):
        csv.writer(body).writerows(
            [*_CELLS(_row(line, currency)), *(plain(minor, currency) for minor in totals.taxes_in(line))]
            for line in statement.lines
        )
        body.seek(0)
        titles = [*_TITLES, *(no_formula(f"{name} in fee") for name in totals.taxes_minor)]
        writer = csv.DictWriter(file, titles)
        writer.writeheader()
        zero = plain(0, currency)
        csv.writer(file).writerows(row + [zero] * (len(titles) - len(row)) for row in csv.reader(body))
        for kind, minor in ((wording.OPENING, totals.opening_minor), (wording.CLOSING, totals.closing_minor)):
            writer.writerow({"kind": kind, "balance": plain(minor, currency), "currency": currency.letters})


def _row(line: StatementLine, currency: Currency) -> dict[str, str]:
    number = _PHONE.sub(r"\1 \2", wording.other_number(line))  # The space makes a spreadsheet keep the leading zero.
    texts = {"name": line.other_name, "number": number, "reference": line.reference}
    amounts = {
        "in": line.in_minor, "out": line.out_minor, "fee": line.fee_minor, "commission": line.commission_minor,
        "balance": line.balance_minor, "reserved": line.reserved_minor,
    }  # fmt: skip
    return {
        "time": f"{currency.clock.local(line.timestamp_ns):%Y-%m-%d %H:%M:%S}",
        "receipt": line.receipt,
        "kind": line.description,
        "currency": currency.letters,
        "status": wording.STATES.get(line.state, ""),
        **{title: no_formula(wording.printable(text)) for title, text in texts.items()},
        **{title: plain(minor, currency) for title, minor in amounts.items()},
    }
