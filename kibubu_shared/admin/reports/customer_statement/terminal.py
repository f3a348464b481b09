"""Prints a customer's statement on a terminal."""

from __future__ import annotations

from rich import box
from rich.console import Console
from rich.table import Table
from rich.text import Text

from kibubu_shared.admin.reports.customer_statement import wording
from kibubu_shared.admin.reports.customer_statement.reading import CustomerStatement

_TEXT_CELLS_MIN = 10  # Wide enough for a date, a receipt or a phone number.


def print_statement(console: Console, statement: CustomerStatement, period: str) -> None:
    titles, rows = wording.table(list(statement.lines), statement.currency)
    console.print(Text("\n".join(wording.heading(statement, period))))
    console.print(_table(titles, rows, console.width) if rows else wording.NO_PAYMENTS, crop=False)
    sums = Table.grid(padding=(0, 2))
    sums.add_column()
    sums.add_column(justify="right")
    for title, amount in wording.summary(statement).items():
        sums.add_row(title, amount)
    console.print(sums)
    if note := wording.tax_note(statement):
        console.print(Text(note))


def _table(titles: list[str], rows: list[list[str]], terminal_width: int) -> Table:
    """Build the table. It grows wider than the terminal rather than truncate an amount."""
    table = Table(box=box.SIMPLE_HEAD, show_edge=False, padding=0)
    width_min = len(titles) - 1
    for number, title in enumerate(titles):
        is_text = title in wording.TEXT_TITLES
        table.add_column(title, justify="left" if is_text else "right", overflow="fold", no_wrap=not is_text)
        width_min += _TEXT_CELLS_MIN if is_text else max(len(row[number]) for row in (titles, *rows))
    table.width = max(width_min, terminal_width)
    for row in rows:
        table.add_row(*(Text(cell.replace("\n", ", ")) for cell in row))
    return table
