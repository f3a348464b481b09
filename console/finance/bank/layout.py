"""This module describes how a bank lays out its tables, and proposes a layout for a table that it has not seen."""

from __future__ import annotations

import hashlib
import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import pairwise, permutations
from pathlib import Path

from kibubu_client.amounts import currencies_named
from kibubu_shared.tables import values
from kibubu_shared.tables.header import Column, folded, name_and_unit, spellings
from kibubu_shared.tables.problems import TableError
from kibubu_shared.tables.table import Line, ReadOptions, read_lines

DATE, AMOUNT, CREDIT, DEBIT, SIDE, BALANCE = "date", "amount", "credit", "debit", "side", "balance"
REFERENCE, DESCRIPTION, CURRENCY, IGNORED = "reference", "description", "currency", "ignored"
MONEY = (AMOUNT, CREDIT, DEBIT)
SIDE_WORDS_MAX = 40
_HEADER_LINE_MAX, _SAMPLE_LINES, _TRIED_COLUMNS_MAX = 60, 40, 8

_VALUE_DATE = Column("value date", "value dt, val date, date de valeur, date valeur, valeur, data valor")
# Where several titles have one role, the earliest column here gets it.
_COLUMNS = (
    (DATE, Column("date", "booking date, posting date, post date, posted date, book date, entry date, date comptable, "
                  "data de lançamento, data lançamento, completion time")),
    (DATE, Column("transaction date", "trans date, tran date, txn date, trn date, date time, tarehe, date d'opération, "
                  "date opération, date de l'opération, data, data do movimento, data movimento, data mov, "
                  "data da operação, data operação")),
    (DATE, _VALUE_DATE),
    (BALANCE, Column("balance", "running balance, running bal, book balance, ledger balance, closing balance, salio, "
                     "solde, saldo, saldo contabilístico")),
    (AMOUNT, Column("amount", "transaction amount, net amount, amt, kiasi, montant, montante, valor")),
    (CREDIT, Column("credit", "credits, credit amount, credit amt, cr amount, money in, paid in, deposit, deposits, "
                    "deposit amt, deposit amount, lodgement, lodgements, amana, crédito")),
    (DEBIT, Column("debit", "debits, debit amount, debit amt, dr amount, money out, paid out, withdrawal, withdrawals, "
                   "withdrawn, withdrawal amt, withdrawal amount, kutoa, débito")),
    (REFERENCE, Column("reference", "ref, ref no, reference no, reference number, payment reference, customer "
                       "reference, kumbukumbu, referência")),
    (REFERENCE, Column("bank reference", "transaction reference, transaction id, receipt no, chq/ref no, "
                       "n° de transaction, documento")),
    (DESCRIPTION, Column("description", "details, transaction details, transaction description, narrative, narration, "
                         "particulars, remarks, transaction remarks, memo, label, maelezo, libellé, descrição, "
                         "descritivo, histórico")),
    (CURRENCY, Column("currency", "ccy, currency code, sarafu, devise, monn, moeda")),
)  # fmt: skip
_SIDES = {
    **dict.fromkeys(spellings("c, cr, credit, crdt, crédito, deposit, dépôt, in, money in, paid in"), 1),
    **dict.fromkeys(spellings("d, dr, db, debit, dbit, débito, withdrawal, retrait, out, money out, paid out"), -1),
    "+": 1,
    "-": -1,
}
_DECIMALS = re.compile(r"[0-9][.,][0-9]{2}(?![0-9])")


@dataclass(frozen=True, slots=True)
class Layout:
    """How to read the tables of one bank account. An empty setting means that the file must show the answer."""

    roles: tuple[str, ...]  # of each column
    date_order: str = ""  # one of cells.ORDERS
    decimal_mark: str = ""
    positive_means: str = ""  # CREDIT or DEBIT, for a table with one amount column and no side column
    sides: dict[str, int] = field(default_factory=dict)  # 1 or -1 for each word in the side column

    def places(self, *roles: str) -> list[int]:
        return [at for at, role in enumerate(self.roles) if role in roles]

    def side_of(self, text: str) -> int:
        """Return 1 for money in, -1 for money out, or 0 if the word is not known."""
        return self.sides.get(side_word(text), _SIDES.get(side_word(text), 0))


def side_word(text: str) -> str:
    return folded(text) or text


def cell(line: Line, at: int) -> str:
    return line.cells[at] if at < len(line.cells) else ""


class Grid:
    """The lines of a bank's table, divided at its header."""

    def __init__(self, separator: str, lines: list[Line]) -> None:
        self.separator = separator
        header_at, first_at = _find_header(lines)
        self.header = None if header_at is None else lines[header_at]
        self.titles = self.header.cells if self.header else []
        self.above = lines[: first_at if header_at is None else header_at]
        # A printed report repeats its header on each page.
        self.lines = [line for line in lines[first_at:] if line.cells != self.titles]

    @cached_property
    def dated(self) -> list[Line]:
        return [line for line in self.lines if _has_date_and_number(line)]

    @cached_property
    def width(self) -> int:
        return max([len(self.titles), *(len(line.cells) for line in self.dated)])

    @cached_property
    def signature(self) -> str:
        """A hash of what must be equal for a saved layout to apply: the titles, or else the number of columns."""
        return hashlib.sha256(repr([folded(self.title(at)) for at in range(self.width)]).encode()).hexdigest()

    @cached_property
    def value_date_at(self) -> int | None:
        """The column of value dates. It is known by its title, so that it also counts under a saved layout."""
        ranks = ((at, _rank_of(title)) for at, title in enumerate(self.titles))
        return next((at for at, rank in ranks if rank is not None and _COLUMNS[rank][1] is _VALUE_DATE), None)

    def title(self, at: int) -> str:
        return self.titles[at] if at < len(self.titles) else ""

    def filled(self, at: int) -> list[str]:
        return [text for line in self.dated if (text := cell(line, at))]


def read_grid(path: Path, options: ReadOptions) -> Grid:
    columns = [column for _, column in _COLUMNS]
    any_date = Column(DATE, ",".join(title for role, one in _COLUMNS if role == DATE for title in one.titles), True)
    separator, lines = read_lines(path, [any_date, *columns[3:]], options)
    if not lines:
        raise TableError("the file is empty")
    return Grid(separator, lines)


def _has_date_and_number(line: Line) -> bool:
    return any(map(values.is_date, line.cells)) and any(map(values.is_number, line.cells))


def _rank_of(title: str) -> int | None:
    names = {folded(title), folded(name_and_unit(title)[0])}
    return next((rank for rank, (_, column) in enumerate(_COLUMNS) if names & column.titles), None)


def _find_header(lines: list[Line]) -> tuple[int | None, int]:
    """Return the index of the header, if there is one, and of the first line after it."""
    head = lines[:_HEADER_LINE_MAX]
    known = [{_COLUMNS[rank][0] for rank in map(_rank_of, line.cells) if rank is not None} for line in head]
    titled = [at for at, roles in enumerate(known) if len(roles) > 1 and DATE in roles and _is_words(head[at])]
    if titled:
        best = max(titled, key=lambda at: len(known[at]))
        return best, best + 1
    dated = [at for at, line in enumerate(lines[: 4 * _HEADER_LINE_MAX]) if _has_date_and_number(line)]
    if not dated:
        return None, len(lines)
    # Title lines may have dates and numbers too, but they are narrower than the table.
    usual_width = Counter(len(lines[at].cells) for at in dated).most_common(1)[0][0]
    first = next(at for at in dated if 2 * len(lines[at].cells) > usual_width)
    for at in range(first - 1, max(first - 4, -1), -1):  # an opening balance may come between them
        if _is_words(lines[at]) and 2 * sum(map(bool, lines[at].cells)) > max(usual_width, 3):
            return at, at + 1
    return None, first


def _is_words(line: Line) -> bool:
    return not any(values.is_date(text) or (values.is_number(text) and not text[0].isalpha()) for text in line.cells)


def guess_layout(grid: Grid) -> tuple[Layout, bool]:
    """Return the most likely layout, and whether it is certain: every column that has content is recognised."""
    roles = dict[int, str]()
    ranks = {at: rank for at, title in enumerate(grid.titles) if (rank := _rank_of(title)) is not None}
    is_certain = grid.header is not None
    for at in sorted(ranks, key=lambda at: (not grid.filled(at), ranks[at])):
        role = _COLUMNS[ranks[at]][0]
        if role not in roles.values():
            roles[at] = role
        else:
            roles[at] = DESCRIPTION if role in (REFERENCE, DESCRIPTION) else IGNORED
            is_certain &= role in (DATE, REFERENCE, DESCRIPTION)
    if {CREDIT, DEBIT} <= {*roles.values()}:
        roles = {at: IGNORED if role == AMOUNT else role for at, role in roles.items()}
    unknown = [at for at in range(grid.width) if at not in roles and grid.filled(at)]
    if not {CREDIT, DEBIT} & {*roles.values()}:
        sided = [at for at in unknown if all(side_word(text) in _SIDES for text in grid.filled(at))]
        if len(sided) == 1:
            roles[sided[0]] = SIDE
            unknown.remove(sided[0])
    _guess_by_content(grid, roles, unknown)
    layout = Layout(tuple(roles.get(at, DESCRIPTION) for at in range(grid.width)))
    days = {cell(line, at) for at in layout.places(DATE) for line in grid.dated}
    return replace(layout, date_order=values.order_of(days)), is_certain and not unknown


def _guess_by_content(grid: Grid, roles: dict[int, str], unknown: Sequence[int]) -> None:
    """Give the unknown columns the roles that their contents suggest. The others become part of the description."""
    numeric = []
    for at in unknown:
        texts = grid.filled(at)[:_SAMPLE_LINES]
        if all(map(values.is_date, texts)):
            roles[at] = IGNORED if DATE in roles.values() else DATE
        elif all(len(text) == 3 and currencies_named(text) for text in texts) and CURRENCY not in roles.values():
            roles[at] = CURRENCY
        elif all(values.is_number(text) or text in values.NOTHING for text in texts):
            numeric.append(at)
    roles |= _balancing_roles(grid, roles, numeric[-_TRIED_COLUMNS_MAX:])
    for at in numeric:
        if at not in roles and any(map(_DECIMALS.search, grid.filled(at)[:_SAMPLE_LINES])):
            roles[at] = IGNORED if {*MONEY} & {*roles.values()} else AMOUNT


def _balancing_roles(grid: Grid, roles: dict[int, str], numeric: list[int]) -> dict[int, str]:
    """Return the roles for numeric columns with which most amounts equal the change in the balance."""
    known = {role: at for at, role in roles.items() if role in (*MONEY, BALANCE)}
    sample = grid.dated[:_SAMPLE_LINES]
    figures = {at: [_roughly(cell(line, at)) for line in sample] for at in (*numeric, *known.values())}
    best, most = dict[int, str](), (len(sample) - 1) // 2
    for wanted in ((BALANCE, AMOUNT), (BALANCE, CREDIT, DEBIT)):
        missing = [role for role in wanted if role not in known]
        for chosen in permutations(numeric, len(missing)) if known.keys() <= {*wanted} else ():
            places = known | dict(zip(missing, chosen, strict=True))
            changes = [after - before for before, after in pairwise(figures[places[BALANCE]])]
            amounts = figures[places[wanted[1]]]
            if DEBIT in wanted:
                amounts = [credit - abs(debit) for credit, debit in zip(amounts, figures[places[DEBIT]], strict=True)]
            else:  # another column may hold the signs
                amounts, changes = [*map(abs, amounts)], [*map(abs, changes)]
            backwards = changes if DEBIT not in wanted else [-change for change in changes]
            fitting = max(
                sum(one == other != 0 for one, other in zip(*pair, strict=False))
                for pair in ((changes, amounts[1:]), (backwards, amounts))
            )
            if fitting > most:
                best, most = dict(zip(chosen, missing, strict=True)), fitting
    return best


def _roughly(text: str) -> int:
    """Return an amount in hundredths, in any currency and spelling. It is only used to compare columns."""
    sign, unsigned = values.split_sign(text)
    found = re.search(r"([0-9][0-9.,'’ ]*?)(?:[.,]([0-9]{1,2}))?[^0-9]*$", unsigned[:40])
    return (sign or 1) * int(re.sub(r"\D", "", found[1]) + (found[2] or "").ljust(2, "0")) if found else 0
