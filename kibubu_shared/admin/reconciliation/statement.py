"""Reads a partner's statement from a CSV file or a workbook, in one pass that keeps only the fields of `Line`.

Nothing is guessed: a file with two possible meanings is refused until `Choices` selects one.
"""

from __future__ import annotations

import re
import sys
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import date, timedelta
from functools import cache, lru_cache
from itertools import chain, islice

import msgspec

from kibubu_client.amounts import currencies_named
from kibubu_client.country_clock import clock_of
from kibubu_shared.tables import limits, table, values
from kibubu_shared.tables.header import Column, Header, best_header, folded, name_and_unit, spellings
from kibubu_shared.tables.problems import Problem, TableError, quoted

COLUMNS = {
    "date": "day, time, date time, timestamp, transaction date, transaction time, txn date, booking date, created, "
            "created at, created date, date created, completed timestamp, completion time, tarehe, data",
    "payment_id": "custom identifier, request id, external id, end to end id, client reference, your reference",
    "reference": "ref, ref no, reference no, reference number, transaction id, transaction reference, txn id, tx id, "
                 "transfer id, provider reference, bank reference, kumbukumbu, referência",
    "direction": "dr/cr, cr/dr, d/c, debit/credit, credit/debit, in/out, cdt dbt ind, sens",
    "amount": "face value, value, requested amount, transaction amount, transfer amount, kiasi, montant, valor",
    "currency": "ccy, currency code, currency id, requested amount currency code, sarafu, devise, moeda",
    "status": "state, result, transaction status, transfer state, tx sts, hali, statut, estado",
    "party": "phone, phone number, msisdn, recipient, recipient phone, unique element, billers code, beneficiary, to",
    "type": "transaction type, entry type",
    "debit": "debit amount, money out, paid out, withdrawn",
    "credit": "credit amount, money in, paid in",
}  # fmt: skip
NEGATIVE_MEANINGS = ("return", "out")
_MOVED = spellings("success, successful, succeeded, completed, complete, delivered, settled, paid, credited, "
                   "committed, booked, posted, ok, acsc, accc, réussi, succès")  # fmt: skip
_REVERSED = spellings("reversed, refunded, returned, remboursé")
_NOT_MOVED = _REVERSED | spellings(
    "failed, failure, rejected, refused, declined, cancelled, canceled, aborted, expired, rjct, échec, échoué, "
    "pending, processing, initiated, queued, sent, submitted, accepted, reserved, pdng, actc, accp, acsp, en attente"
)
_IN = spellings("in, incoming, inbound, inward, c, cr, credit, crdt, deposit")
_OUT = spellings("out, outgoing, outbound, outward, d, dr, debit, dbit")
_RETURN = re.compile("revers|refund|return")
_FUNDING = re.compile("(?:account|wallet|balance|prepaid|float)+(?:topup|funding)|(?:pre)?funding|fundsin")
_BALANCE = re.compile(r"(?:\w+ )?(?:balance|bal|forward|salio|solde|saldo)\b", re.IGNORECASE)
_FEE = re.compile(r"\b(?:fees?|charges?|commissions?|tax|vat|excise|duty|levy|interest|frais)\b", re.IGNORECASE)
OUR_ID = re.compile(r"(?:20[0-9]{10})?([0-9a-fA-F]{32})")  # VTpass's request ID begins with the minute
_AS_NUMBER = re.compile(r"\+?[0-9](?:(?:[.,][0-9]+[Ee]\+?|[Ee]\+)[0-9]+|[0-9]*[.,]00?)|#+|#[A-Z/0]+[!?A]")
_GROUPED = re.compile(r"[1-9][0-9]{0,2}(?:[,.'’ ][0-9]{3})+(?:[.,]00?)?")
_MANGLED = "a spreadsheet has changed {}: import the file as the partner sent it"
_ABSENT = frozenset((*values.NOTHING, "N/A", "n/a", "NA", "None", "null", "NULL", "NOTPROVIDED"))
_EXACT_DIGITS = 15  # a spreadsheet replaces any further digits with zeros
_CHANCE_ZEROS_MAX = 3
_TEXT_BYTES_MAX = 100
_word = lru_cache(maxsize=1_024)(folded)


class Line(msgspec.Struct, gc=False):
    number: int  # in the file
    day: date  # in the currency's country
    is_incoming: bool
    payment_id: str  # our ID of an outgoing payment as 32 hex digits, or ""
    reference: str  # the partner's own
    amount_minor: int  # the face value; negative for a return or a reversal, and 0 if no money moved
    party: str


@dataclass(frozen=True, slots=True)
class Choices:
    """What the user says about a file. An empty choice means that the file must show the answer."""

    columns: Mapping[str, str] = field(default_factory=dict)  # the title for a key of COLUMNS, or "" for no column
    date_order: str = ""  # one of cells.ORDERS
    time_zone: str = ""  # of times that name none, such as UTC or +01:00; by default the country's
    negative_means: str = ""  # one of NEGATIVE_MEANINGS
    saved: table.ReadOptions = table.AS_FOUND


def named_columns(pairs: Iterable[str]) -> dict[str, str]:
    """Parse texts such as `amount=Face value` for `Choices.columns`. Raises TableError."""
    named = {}
    for pair in filter(str.strip, pairs):
        name, equals, title = map(str.strip, pair.partition("="))
        if name.lower() not in COLUMNS or not equals:
            raise TableError(f"columns: {quoted(pair)} must be NAME=TITLE, with one of the names {', '.join(COLUMNS)}")
        named[name.lower()] = title
    return named


def read_statement(data: bytes, name: str, currency: str, choices: Choices | None = None) -> list[Line]:
    """Return the payments in a statement, without top-ups, totals and balances. Raises TableError."""
    choices = choices or Choices()
    taken = {*map(folded, choices.columns.values())}
    usual = {role: ",".join(spellings(f"{role},{others}") - taken) for role, others in COLUMNS.items()}
    titles = usual | {role: folded(title) for role, title in choices.columns.items()}
    columns = {role: Column(names) for role, names in titles.items() if names}
    groups = ("date",), ("amount", "debit", "credit"), ("payment_id", "reference")
    needed = {group: Column(",".join(titles[role] for role in group), is_needed=True) for group in groups}
    needed |= {(role,): Column(titles[role], is_needed=True) for role in choices.columns if titles[role]}
    known = [*needed.values(), *columns.values()]
    separator, rows = table.stream_lines(data, name, known, choices.saved)
    if not (head := [*islice(rows, limits.HEADER_LINE_MAX)]):
        raise TableError("the file is empty")
    header = best_header(head, known)
    for group, column in needed.items():
        if column not in header.places:
            there = ", ".join(map(quoted, header.titles[:12]))
            raise TableError(
                f"line {header.line}: has no {' or '.join(group)} column (it has {there}): {_ask(group[0])}"
            )
    places = {role: _place(header, role, column) for role, column in columns.items() if column in header.places}
    reader = _Reader(header, places, currency, choices)
    for row in chain(head, rows):
        if row.cells != header.titles:  # A printed report repeats its header on each page.
            reader.take(row)
    return reader.finish(separator)


def _ask(role: str) -> str:
    return f"name the column, as in {role}=TITLE"


def _place(header: Header, role: str, column: Column) -> int:
    places = header.places[column]
    plain = [at for at in places if folded(name_and_unit(header.titles[at])[0]) in (folded(role), "facevalue")]
    if len(places := plain or places) > 1:
        both = " and ".join(quoted(header.titles[at]) for at in places[:2])
        raise TableError(f"line {header.line}: {both} may both be the {role}: {_ask(role)}")
    return places[0]


class _Reader:
    """Dates and amounts are parsed last, because only a whole column shows its date order or decimal mark."""

    def __init__(self, header: Header, places: dict[str, int], currency: str, choices: Choices) -> None:
        self._header, self._places, self._currency, self._choices = header, places, currency, choices
        self._unread = [at for at in range(len(header.titles)) if at not in places.values()]
        telling = {"status": _NOT_MOVED} | ({} if "credit" in places else {"direction": _IN - {"c"}})
        self._overlooked = {
            word: role for role, words in telling.items() if role not in {*places, *choices.columns} for word in words
        }
        self._lines: list[Line] = []  # until `finish`, an amount is the factor -1, 0 or 1
        self._dates: list[str] = []
        self._shifts: list[int] = []  # the days that the time zone adds
        self._amounts: list[str] = []
        self._reversed: set[int] = set()  # line numbers
        self._long_numbers: list[Line] = []
        self._problems: list[Problem] = []
        self._offset_minutes = clock_of(currency).offset_minutes
        zone = choices.time_zone or values.zone_in(header.titles[places["date"]])
        try:
            self._zone_minutes = values.zone_minutes(zone) if zone else self._offset_minutes
        except ValueError as error:
            raise TableError(str(error)) from error
        for title in (header.titles[places[role]] for role in ("amount", "debit", "credit") if role in places):
            if (unit := name_and_unit(title)[1]) and currency not in currencies_named(unit):
                raise TableError(f"line {header.line}: the amounts must be in {currency}, not {quoted(title)}")

    def _refuse(self, number: int, role: str, rule: str) -> None:
        self._problems.append(Problem(number, role, rule))
        if len(self._problems) >= limits.PROBLEMS_MAX or ": choose " in rule or _ask(role) in rule:
            raise TableError(sorted(self._problems))

    def take(self, row: table.Line) -> None:
        number, width = row.number, len(self._header.titles)
        padded = row.cells + [""] * (width - len(row.cells))
        text = dict.fromkeys(COLUMNS, "")
        text.update({role: padded[at] for role, at in self._places.items() if padded[at] not in _ABSENT})
        amount, is_incoming = self._amount_and_direction(text)
        if number < self._header.line:
            if values.is_date(text["date"]) and values.is_number(amount):
                self._refuse(number, "date", "the line looks like a payment, but is above the header: move it below")
            return
        ours = OUR_ID.fullmatch(text["payment_id"])
        # A payer who gives no reference may still write "School fees" or "Balance of rent".
        is_from_payer = is_incoming and text["party"] and "NOTPROVIDED" in row.cells and not _is_summary(text["date"])
        words = [text["type"]] if is_from_payer else row.cells
        if not ours and self._is_no_payment(words, text, amount, is_incoming):
            return
        self._check(number, padded, text)
        payment_id, reference = "", text["reference"]
        if not is_incoming:  # The payer chooses the end-to-end ID of an incoming payment.
            payment_id = ours[1].lower() if ours else ""
            # Africa's Talking calls its own reference a request ID, and a bank repeats our ID as the transaction ID.
            reference = "" if ours and reference == ours[0] else reference or ("" if ours else text["payment_id"])
        if not (payment_id or reference) and _word(text["status"]) not in _NOT_MOVED:
            if not any(map(_FEE.search, words)):
                self._refuse(number, "reference", "is empty, and the line has no payment ID of ours")
            text["party"] = ""  # The sum of a day's fees belongs to no customer.
        if (status := _word(text["status"])) in _REVERSED:
            self._reversed.add(number)
        factor = -1 if _RETURN.search(_word(text["type"] + text["direction"])) else 1
        factor *= status in _REVERSED or status not in _NOT_MOVED
        try:
            day, shift = values.split_time(text["date"], self._zone_minutes, self._offset_minutes)
        except ValueError as error:
            self._refuse(number, "date", str(error))
            return
        self._lines.append(line := Line(number, date.min, is_incoming, payment_id, reference, factor, text["party"]))
        self._dates.append(sys.intern(day))
        self._shifts.append(shift)
        self._amounts.append(amount if factor else "0")
        if len(reference) > _EXACT_DIGITS and reference.isdecimal():
            self._long_numbers.append(line)

    def _amount_and_direction(self, text: dict[str, str]) -> tuple[str, bool]:
        is_credit = _has_figure(text["credit"])
        amount = text["amount"] or (text["credit"] if is_credit else text["debit"])
        side = _word(text["direction"] or text["type"])
        is_return = bool(_RETURN.search(_word(text["type"] + text["direction"])))
        if values.has_side(amount):
            sign, amount = values.split_sign(amount)
            is_credit = sign > 0
        elif side in _IN or side in _OUT:
            is_credit = side in _IN
            is_return &= not side.startswith(("in", "out"))  # These words give the direction of the original payment.
        elif not (is_credit or _has_figure(text["debit"])):
            if self._choices.negative_means != "out":
                return amount, False
            is_credit = values.split_sign(amount)[0] >= 0
        return amount, is_credit != is_return  # The return of an outgoing payment is a credit.

    def _is_no_payment(self, row: list[str], text: dict[str, str], amount: str, is_incoming: bool) -> bool:
        named = text["payment_id"] + text["reference"]
        if not values.is_date(text["date"]):
            is_note = not (_has_figure(amount) or text["status"]) and (" " in row[0] or not _has_figure(row[0]))
            labels = (text["date"], text["payment_id"], text["reference"]) if text["status"] or named else row
            return is_note or not (named or text["date"] or text["status"]) or any(map(_is_summary, labels))
        if not _has_figure(named) and any(map(_is_summary, [named] if named else row)):
            return True
        if _has_figure(text["party"]) or _has_figure(text["debit"]):  # "Wallet funding" may be a customer's payment.
            return not {"funding", "prefunding"}.isdisjoint(map(_word, (text["type"], text["direction"])))
        # A payer writes the description of an incoming payment, and some providers call an airtime sale a top-up.
        is_for_nobody = not (text["party"] or text["payment_id"])
        words = row if is_for_nobody and not (is_incoming and _has_figure(named)) else (text["type"], text["direction"])
        is_no_sale = is_for_nobody and (is_incoming or not named or bool({"party", "payment_id"} & {*self._places}))
        short = (_word(one) for one in words if one[:1].isalpha())
        return any(_FUNDING.fullmatch(word) or (is_no_sale and word == "topup") for word in short)

    def _check(self, number: int, row: list[str], text: dict[str, str]) -> None:
        if len(row) > len(self._header.titles):
            self._refuse(number, "amount", "the line has more fields than the header: are quotation marks missing?")
        if "status" in self._places and (status := _word(text["status"])) not in _MOVED and status not in _NOT_MOVED:
            self._refuse(number, "status", f"must be success, failed, pending or reversed, is {quoted(text['status'])}")
        if text["direction"] and not ((side := _word(text["direction"])) in _OUT or side in _IN or _RETURN.match(side)):
            self._refuse(number, "direction", f"must be out or in, is {quoted(text['direction'])}")
        if text["currency"] not in ("", self._currency) and self._currency not in currencies_named(text["currency"]):
            self._refuse(number, "currency", f"must be {self._currency}, is {quoted(text['currency'])}")
        if _has_figure(text["debit"]) and _has_figure(text["credit"]):
            self._refuse(number, "amount", "the line has both a debit and a credit")
        for role in ("payment_id", "reference", "party"):
            is_spaced_phone = role == "party" and " " in text[role]
            if _AS_NUMBER.fullmatch(text[role]) or (_GROUPED.fullmatch(text[role]) and not is_spaced_phone):
                self._refuse(number, role, _MANGLED.format(quoted(text[role])))
            elif len(text[role].encode()) > _TEXT_BYTES_MAX or not text[role].isprintable():
                self._refuse(number, role, f"must be printable text of at most {_TEXT_BYTES_MAX} bytes")
        for at in self._unread if self._overlooked else ():
            if role := self._overlooked.get(row[at].lower(), ""):
                found = f"{quoted(row[at])} is in the unknown column {quoted(self._header.titles[at])}"
                self._refuse(number, role, f"{found}: {_ask(role)}, or {role}= if there is none")

    def finish(self, separator: str) -> list[Line]:
        lines, choices, dates = self._lines, self._choices, {*self._dates}
        order = choices.date_order or values.order_of(dates)
        mark = choices.saved.decimal_mark or values.decimal_mark_of({*self._amounts}, separator)
        day_of = cache(lambda text, shift: values.day_of(text, order) + timedelta(days=shift))
        minor_of = lru_cache(maxsize=65_536)(lambda text: values.signed_minor(text, self._currency, mark))
        negatives, first_negative = Counter[bool](), 0  # negative less positive amounts, by direction
        for line, day, shift, amount in zip(lines, self._dates, self._shifts, self._amounts, strict=True):
            try:
                line.day = day_of(day, shift)
                minor = minor_of(amount)
            except (ValueError, OverflowError) as error:
                self._refuse(line.number, "date" if line.day == date.min else "amount", str(error))
                continue
            if minor and not (line.payment_id or line.reference):
                line.reference = f"Fees and interest of {line.day}"
            if line.amount_minor < 0:
                line.amount_minor = -abs(minor)
            elif minor:
                line.amount_minor = -minor if choices.negative_means == "out" and not line.is_incoming else minor
                negatives[line.is_incoming] += 1 if minor < 0 else -1
                first_negative = first_negative or (line.number if minor < 0 else 0)
        if +negatives and not choices.negative_means:
            self._refuse(first_negative, "amount", "may be a return or money out: choose what a negative amount means")
        self._check_spreadsheet_damage(dates)
        if self._problems:
            raise TableError(sorted(self._problems))
        self._cancel_reversed()
        return lines

    def _check_spreadsheet_damage(self, dates: set[str]) -> None:
        tails = "".join(line.reference[_EXACT_DIGITS:] for line in self._long_numbers)
        if len(tails) > _CHANCE_ZEROS_MAX and not tails.strip("0"):
            first = self._long_numbers[0]
            self._refuse(first.number, "reference", _MANGLED.format(f"the last digits of {quoted(first.reference)}"))
        # A spreadsheet of another country swaps day and month where it can, and leaves the other dates as text.
        if not self._problems and 0 < len(kept := {*filter(values.depends_on_order, dates)}) < len(dates):
            others = [line for line, text in zip(self._lines, self._dates, strict=True) if text not in kept]
            if all(line.day.day <= 12 for line in others):
                self._refuse(others[0].number, "date", _MANGLED.format("some dates, which now have two formats"))

    def _cancel_reversed(self) -> None:
        """Set a reversed payment to zero, together with its reversal if that has a line of its own."""
        cancelled = Counter[tuple[bool, str, int]]()
        for line in self._lines:
            if line.number in self._reversed and line.amount_minor > 0:
                cancelled[line.is_incoming, line.payment_id or line.reference, -line.amount_minor] += 1
                line.amount_minor = 0
        for line in (one for one in self._lines if one.amount_minor < 0):
            if cancelled[key := (line.is_incoming, line.payment_id or line.reference, line.amount_minor)]:
                cancelled[key] -= 1
                line.amount_minor = 0


def _has_figure(text: str) -> bool:
    return bool(text) and not {*text}.isdisjoint("123456789")


def _is_summary(text: str) -> bool:
    return table.says_total(text) or bool(_BALANCE.match(text) and not _FEE.search(text))
