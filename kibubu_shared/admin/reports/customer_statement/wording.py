"""Provides the text of a customer's statement, shared by the terminal and PDF forms.

The parameter `_` translates a text. Its default, `str`, leaves the text in English.
"""

from __future__ import annotations

import unicodedata
from collections.abc import Callable, Sequence
from datetime import date

from kibubu.ledger.v1.ledger_pb2 import LINE_STATE_CANCELLED, LINE_STATE_PAID, LINE_STATE_RESERVED, StatementLine

from kibubu_client.currencies import Currency
from kibubu_client.taxes import taxes_of, taxes_text
from kibubu_shared.admin.reports.customer_statement.reading import CustomerStatement

Translate = Callable[[str], str]
STATES = {LINE_STATE_PAID: "Completed", LINE_STATE_RESERVED: "Reserved", LINE_STATE_CANCELLED: "Cancelled"}
OPENING, CLOSING = "Opening balance", "Closing balance"
TEXT_TITLES = ("Time", "Receipt", "Kind", "To or from")
NO_PAYMENTS = "No payments in this period."
_NOT_PAID = {
    LINE_STATE_RESERVED: "{amount} reserved, not paid yet",
    LINE_STATE_CANCELLED: "{amount} cancelled, nothing paid",
}
# The catalogues also need these texts, which are not translated where they are written.
LABELS = (
    OPENING,
    CLOSING,
    NO_PAYMENTS,
    *TEXT_TITLES,
    *_NOT_PAID.values(),
    "In",
    "Out",
    "Fee",
    "Fees",
    "Commission",
    "Balance",
)


def printable(text: str) -> str:
    """Return the text on one line, without control characters or characters that change the text direction."""
    one_line = " ".join(unicodedata.normalize("NFC", text).split())
    return "".join(filter(str.isprintable, one_line)).strip()


def period_text(first_day: date | None, last_day: date | None, end: str = "", _: Translate = str) -> str:
    first = f"{first_day:%d/%m/%Y}" if first_day else _("the beginning")
    last = f"{last_day:%d/%m/%Y}" if last_day else _("now")
    return _("from {first} to {last}").format(first=first, last=end or last)


def heading(statement: CustomerStatement, period: str, _: Translate = str) -> tuple[str, str, str]:
    currency = statement.currency
    facts = (
        statement.owner_number,
        period,
        _("amounts in {currency}").format(currency=currency.letters),
        _("local time ({zone})").format(zone=currency.clock),
    )
    return (
        _("{issuer} statement").format(issuer=printable(statement.issuer)),
        printable(statement.owner_name),
        printable(", ".join(filter(None, facts))),
    )


def summary(statement: CustomerStatement) -> dict[str, str]:
    """Return the statement's formatted totals by title. Call this only after all lines are read."""
    totals = statement.totals
    sums = {OPENING: totals.opening_minor, "In": totals.in_minor, "Out": totals.out_minor, "Fees": totals.fee_minor}
    if totals.commission_minor:
        sums["Commission"] = totals.commission_minor
    sums[CLOSING] = totals.closing_minor
    return {title: statement.currency.plain(minor) for title, minor in sums.items()}


def tax_note(statement: CustomerStatement, _: Translate = str) -> str:
    """Return the total of each tax, or "" if there is none. Call this only after all lines are read."""
    taxes = tuple(statement.totals.taxes_minor.items())
    return (
        printable(_("The fees include {taxes}.").format(taxes=taxes_text(taxes, statement.currency))) if taxes else ""
    )


def table(lines: Sequence[StatementLine], currency: Currency, _: Translate = str) -> tuple[list[str], list[list[str]]]:
    """Return the titles and rows, text columns first. The commission column appears only if a commission was earned."""
    rows = [_cells(line, currency, _) for line in lines]
    commission = ["Commission"] if any(line.commission_minor for line in lines) else []
    titles = [*TEXT_TITLES, "In", "Out", "Fee", *commission, "Balance"]
    return titles, [[row[title] for title in titles] for row in rows]


def other_number(line: StatementLine, _: Translate = str) -> str:
    return (_("{number} (former number)") if line.other_number_is_former else "{number}").format(
        number=line.other_number
    )


def _cells(line: StatementLine, currency: Currency, _: Translate) -> dict[str, str]:
    state = _NOT_PAID.get(line.state, "")
    not_paid = state and _(state).format(amount=currency.plain(line.reserved_minor))
    reference = line.reference and _("Ref. {reference}").format(reference=line.reference)
    taxes = _("Fee includes {taxes}").format(taxes=taxes_text(taxes_of(line.taxes), currency)) if line.taxes else ""
    amounts = {"In": line.in_minor, "Out": line.out_minor, "Fee": line.fee_minor, "Commission": line.commission_minor}
    return {
        "Time": f"{currency.clock.local(line.timestamp_ns):%d/%m/%Y %H:%M:%S}",
        "Receipt": line.receipt,
        "Kind": _stacked(_(line.description), reference, not_paid, taxes),
        "To or from": _stacked(line.other_name, other_number(line, _)),
        **{title: currency.plain(minor) if minor else "" for title, minor in amounts.items()},
        "Balance": currency.plain(line.balance_minor),
    }


def _stacked(*texts: str) -> str:
    return "\n".join(filter(None, map(printable, texts)))
