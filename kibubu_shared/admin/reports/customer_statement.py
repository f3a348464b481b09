"""Reads a customer's statement, one line per payment, checks its balances, provides its text and writes it as CSV."""

from __future__ import annotations

import csv
import re
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import date
from itertools import chain, islice
from operator import itemgetter
from pathlib import Path
from tempfile import TemporaryFile

from kibubu.ledger.v1 import ledger_pb2
from kibubu.ledger.v1.ledger_pb2 import LINE_STATE_CANCELLED, LINE_STATE_PAID, LINE_STATE_RESERVED, StatementLine

from kibubu_client.currencies import Currency, currency_of_ledger
from kibubu_client.errors import KibubuError
from kibubu_client.taxes import taxes_of, taxes_text
from kibubu_shared.admin.atomic_file import atomic_path
from kibubu_shared.admin.calls import Caller, pages
from kibubu_shared.admin.money import plain
from kibubu_shared.admin.reports import books
from kibubu_shared.admin.reports.books import no_formula


@dataclass(slots=True)
class Totals:
    """The totals of the lines read so far.

    Both balances are derived from those lines, because a separate balance query could include later payments.
    """

    lines: int = 0
    in_minor: int = 0
    out_minor: int = 0
    fee_minor: int = 0
    commission_minor: int = 0
    closing_minor: int = 0
    taxes_minor: dict[str, int] = field(default_factory=dict)  # within the fees, by name

    @property
    def opening_minor(self) -> int:
        return self.closing_minor - self.in_minor + self.out_minor + self.fee_minor - self.commission_minor

    def add_older(self, line: StatementLine) -> None:
        if not self.lines:
            self.closing_minor = line.balance_minor
        if line.balance_minor != self.opening_minor:
            raise KibubuError(f"the statement does not add up at its line {self.lines + 1}: run `kibubu verify`")
        self.lines += 1
        self.in_minor += line.in_minor
        self.out_minor += line.out_minor
        self.fee_minor += line.fee_minor
        self.commission_minor += line.commission_minor
        for tax in line.taxes:
            self.taxes_minor[tax.name] = self.taxes_minor.get(tax.name, 0) + tax.amount_minor

    def taxes_in(self, line: StatementLine) -> list[int]:
        """Return a line's amount of each tax, in the order of `taxes_minor`."""
        return [sum(tax.amount_minor for tax in line.taxes if tax.name == name) for name in self.taxes_minor]


class CustomerStatement:
    """A customer's statement. `lines` yields newest first and can be read once; `totals` is complete after that.

    Reading raises KibubuError.
    """

    def __init__(
        self, caller: Caller, account: ledger_pb2.Account, from_ns: int = 0, to_ns: int = 0,
        lines_max: int | None = None,
    ) -> None:  # fmt: skip
        self._caller = caller
        self._request = ledger_pb2.GetCustomerStatementRequest(
            account_number=account.account_number, from_time_ns=from_ns, to_time_ns=to_ns,
            page_size=min(lines_max or books.PAGE_SIZE, books.PAGE_SIZE),
        )  # fmt: skip
        all_pages = pages(caller.report, self._request)
        page = next(all_pages)
        self.issuer, self.owner_number = page.issuer, page.owner_number
        self.owner_name = f"{page.owner_name} ({account.name})" if page.owner_name else account.name
        self.currency = currency_of_ledger(account.ledger)
        self.totals = Totals()
        lines = (line for one in chain([page], all_pages) for line in one.lines)
        self.lines = self._summed(islice(_one_per_payment(lines), lines_max))

    def _summed(self, lines: Iterable[StatementLine]) -> Iterator[StatementLine]:
        for line in lines:
            self.totals.add_older(line)
            yield line
        account, from_ns = self._request.account_number, self._request.from_time_ns
        if not self.totals.lines and from_ns:
            self.totals.closing_minor = books.balance_at(self._caller, account, from_ns)


def _one_per_payment(lines: Iterable[StatementLine]) -> Iterator[StatementLine]:
    """Drop the line of a reservation that ended within the period, so that each payment appears once."""
    ended: set[int] = set()
    for line in lines:
        if line.state == ledger_pb2.LINE_STATE_RESERVED and line.reservation in ended:
            ended.remove(line.reservation)
        else:
            ended.add(line.reservation)
            yield line


# The parameter `_` translates a text. Its default, `str`, leaves the text in English.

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
_AMOUNT_TITLES = ("In", "Out", "Fee", "Fees", "Commission", "Balance")
LABELS = (OPENING, CLOSING, NO_PAYMENTS, *TEXT_TITLES, *_NOT_PAID.values(), *_AMOUNT_TITLES)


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


_CSV_TITLES = (
    "time", "receipt", "kind", "name", "number", "reference", "in", "out", "fee", "commission", "balance", "currency",
    "status", "reserved",
)  # fmt: skip
_CELLS = itemgetter(*_CSV_TITLES)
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
            [*_CELLS(_csv_row(line, currency)), *(plain(minor, currency) for minor in totals.taxes_in(line))]
            for line in statement.lines
        )
        body.seek(0)
        titles = [*_CSV_TITLES, *(no_formula(f"{name} in fee") for name in totals.taxes_minor)]
        writer = csv.DictWriter(file, titles)
        writer.writeheader()
        zero = plain(0, currency)
        csv.writer(file).writerows(row + [zero] * (len(titles) - len(row)) for row in csv.reader(body))
        for kind, minor in ((OPENING, totals.opening_minor), (CLOSING, totals.closing_minor)):
            writer.writerow({"kind": kind, "balance": plain(minor, currency), "currency": currency.letters})


def _csv_row(line: StatementLine, currency: Currency) -> dict[str, str]:
    number = _PHONE.sub(r"\1 \2", other_number(line))  # The space makes a spreadsheet keep the leading zero.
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
        "status": STATES.get(line.state, ""),
        **{title: no_formula(printable(text)) for title, text in texts.items()},
        **{title: plain(minor, currency) for title, minor in amounts.items()},
    }
