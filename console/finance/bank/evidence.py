"""This module finds the bank lines that justify float or interest, and reserves a line for the float made from it.

The ledger lets each bank reference be used once. A line can be quoted by several references, such as its own and one in
its text, so the console always asks for float from a line under one and the same reference.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from datetime import date, timedelta
from typing import Any

import sqlalchemy as sa
from kibubu.staff.v1 import staff_pb2 as pb

from console.database.tables.bank import bank_lines, settlements
from console.errors import RefusedError
from console.finance.bank import matching
from console.finance.bank.matches import Matches, line_of
from console.finance.bank.matching import FOR_INTEREST, Item
from console.finance.bank.merging import references_of
from console.finance.bank.scope import Scope
from console.languages import N_
from console.limits import ROWS_SHOWN_MAX, SUGGESTION_DAYS_MAX
from kibubu_client.bank_references import CHEQUE, REVERSAL, bank_key, kind_of_line, normalise

FOUND, DIFFERS, TAKEN, MISSING = "found", "differs", "taken", "missing"
REVERSED, NOT_DUE = "reversed", "not_due"
REFUSALS = {
    REVERSED: N_("The bank has reversed this deposit, so it cannot become float."),
    NOT_DUE: N_("This deposit cannot become float before its value date."),
}
_INTEREST = re.compile(r"\b(int[eé]r[eê]s?ts?|int|riba|juros)\b", re.IGNORECASE)
_IS_USED = N_("This bank line has already been used. Nothing was changed.")
_DOUBTS = {"": pb.DOUBT_UNSPECIFIED, CHEQUE: pb.DOUBT_CHEQUE, REVERSAL: pb.DOUBT_REVERSAL}
_NEAR = timedelta(days=SUGGESTION_DAYS_MAX)
Line = sa.Row[Any]  # of `bank_lines`


@dataclass(frozen=True, slots=True)
class Evidence:
    verdict: str  # FOUND, DIFFERS (in amount), TAKEN (already matched or used), MISSING or a key of REFUSALS
    lines: list[Line]
    reversals: Sequence[Line] = ()  # the debits that may take a deposit back

    def require_final(self) -> None:
        if self.verdict in REFUSALS:
            raise RefusedError(REFUSALS[self.verdict])


@dataclass(frozen=True, slots=True)
class Shown:
    """Evidence as an approver sees it."""

    letters: str
    evidence: Evidence
    message: tuple[str, str]  # the text and its tone
    similar: Sequence[Item] = ()  # unmatched ledger entries that may be for the same lines


class BankEvidence:
    """The bank lines of one currency, as evidence."""

    def __init__(self, scope: Scope) -> None:
        self._scope = scope

    def _lines(self, *conditions: sa.ColumnElement[bool]) -> list[Line]:
        query = bank_lines.select().where(bank_lines.c.currency == self._scope.letters, ~bank_lines.c.is_retired)
        return list(self._scope.records.rows(query.where(*conditions).order_by(bank_lines.c.number)))

    def of_float(self, amount_minor: int, reference: str) -> Evidence:
        """Return the lines that have this reference. `amount_minor` is negative for a redemption."""
        if not (key := normalise(reference)):
            return Evidence(MISSING, [])
        c = bank_lines.c
        is_named = (c.used_for == key) | (c.reference_key == key)
        lines = self._lines(_same_way(amount_minor), is_named | (c.amount_minor == amount_minor))
        lines = [one for one in lines if one.used_for == key] or [one for one in lines if self._has(one, key)]
        equal = [one for one in lines if one.amount_minor == amount_minor]
        if free := [one for one in equal if one.settlement is None and one.used_for in ("", key)]:
            return self.of_line(free[0])
        return Evidence(TAKEN if equal else DIFFERS if lines else MISSING, (equal or lines)[:ROWS_SHOWN_MAX])

    def of_line(self, line: Line) -> Evidence:
        """Return an unused line with its possible reversals. Only a shared reference makes a reversal certain."""
        if line.amount_minor < 0:
            return Evidence(FOUND, [line])
        c, keys = bank_lines.c, references_of(line)
        is_alike = sa.func.abs(c.amount_minor).in_([line.amount_minor, self._batch_minor(line)])
        near = self._lines(c.bank_account == line.bank_account, c.day >= line.day - _NEAR, is_alike)
        debits = [one for one in near if one.amount_minor < 0 and one.day >= line.day]
        named = [one for one in debits if keys & references_of(one)]
        if certain := _certain_reversals(line, named, near):
            return Evidence(REVERSED, [line], certain)
        possible = [one for one in debits if one in named or _kind(one) or not (one.settlement or one.used_for)]
        is_due = (line.value_day or line.day) <= self._scope.today
        return Evidence(FOUND if is_due else NOT_DUE, [line], possible[:ROWS_SHOWN_MAX])

    def _batch_minor(self, line: Line) -> int:
        return self._scope.records.scalar(sa.select(bank_lines.c.amount_minor).filter_by(number=line.entry or 0)) or 0

    def move(
        self, request: pb.MoveFloatRequest, evidence: Evidence, recent: Iterable[tuple[int, str]],
        ask: Callable[[pb.MoveFloatRequest], pb.MoveFloatResponse],
    ) -> pb.MoveFloatResponse:  # fmt: skip
        """Reserve the evidence's line, and request its float with all that the ledger's register needs to know."""
        evidence.require_final()
        c, line = bank_lines.c, evidence.lines[0]
        self.reserve(line.number, request.reference, recent)
        kind = REVERSAL if evidence.reversals else _kind(line) if line.amount_minor > 0 else ""
        given = pb.BankLine(
            bank_account=line.bank_account, day=str(line.day), value_day=str(line.value_day or ""),
            batch_minor=self._batch_minor(line), doubt=_DOUBTS[kind],
            has_iso_reference=line.is_iso and request.reference == line.bank_reference,
        )  # fmt: skip
        request.bank_line.CopyFrom(given)
        # Another account's lines prove nothing, because it may be this account under another name.
        others = self._lines(
            c.bank_account == line.bank_account, c.day >= line.day - _NEAR, c.amount_minor == line.amount_minor,
            c.number != line.number,
        )  # fmt: skip
        matched = Matches(self._scope).references_in([one.settlement for one in others if one.settlement])
        request.other_references.extend(sorted(matched | {one.used_for for one in others}))
        if (answer := ask(request)).is_of_another_line and not line.used_for:
            request.reference = self._derived_reference(line)
            request.bank_line.has_iso_reference = False
            request.bank_line.doubt = given.doubt or pb.DOUBT_POSSIBLE_DUPLICATE
            with self._scope.transaction() as db:
                db.execute(bank_lines.update().filter_by(number=line.number).values(used_for=request.reference))
            return ask(request)
        return answer

    @staticmethod
    def _has(line: Line, key: str) -> bool:
        """Return whether the key is the bank's reference of the line, or another whole, distinctive reference."""
        if key == bank_key(line.bank_reference):
            return True
        is_whole = key in matching.whole_references(line_of(line))
        return is_whole and matching.is_distinctive(key, line.day, line.amount_minor)

    def unmatched_line(self, number: int) -> Line:
        """Return a line from which float can be requested. Raises RefusedError."""
        if (line := self.line(number)).settlement is not None:
            raise RefusedError(_IS_USED)
        return line

    def line(self, number: int) -> Line:
        """Return a line that is unmatched, or that was matched with its own float. Raises RefusedError."""
        is_own = sa.exists().where(settlements.c.number == bank_lines.c.settlement, settlements.c.rule == "float")
        found = self._lines(bank_lines.c.number == number, bank_lines.c.settlement.is_(None) | is_own)
        if not found or found[0].used_for.startswith(FOR_INTEREST):
            raise RefusedError(_IS_USED)
        return found[0]

    def reference_of(self, line: Line) -> str:
        """Return the one reference under which float is requested from this line.

        That is the bank's own reference, under which a connector issues the same deposit. Without one, it is the line's
        reference, or the only word of the text that looks like one. If that is too plain or an earlier line has it, a
        reference is derived from the line. The result is the same if the statement is removed and imported again.
        """
        if self._is_named_by_bank(line):
            return str(line.bank_reference)
        c, reference = bank_lines.c, str(line.reference or matching.reference_in_text(line_of(line)))
        key = normalise(reference)
        if line.used_for:
            return reference if line.used_for == key else str(line.used_for)
        has_it = c.reference_key == key if line.reference else c.text.icontains(reference, autoescape=True)
        rivals = (has_it & (c.number < line.number)) | (c.used_for == key)
        return reference if self._identifies(key, line, rivals) else self._derived_reference(line)

    def _identifies(self, key: str, line: Line, rivals: sa.ColumnElement[bool]) -> bool:
        """Return whether a reference is distinctive, and no line in the same direction is a rival for it."""
        is_distinctive = matching.is_distinctive(key, line.day, line.amount_minor)
        return is_distinctive and not self._lines(_same_way(line.amount_minor), rivals)

    def _derived_reference(self, line: Line) -> str:
        """It depends neither on the account's name nor on the order of different lines, which an import may change."""
        words = {name: getattr(line, name) for name in ("day", "amount_minor", "reference", "text")}
        twins = self._lines(bank_lines.c.number < line.number, *(bank_lines.c[name] == words[name] for name in words))
        identity = "\x1f".join(map(str, (*words.values(), len(twins))))
        return f"LINE{hashlib.sha256(identity.encode()).hexdigest()[:16].upper()}"

    def _is_named_by_bank(self, line: Line) -> bool:
        c, key = bank_lines.c, bank_key(line.bank_reference)
        if not key or line.used_for:
            return bool(key) and line.used_for == key
        is_earlier = (c.bank_reference == line.bank_reference) & (c.number < line.number)
        return not self._lines(_same_way(line.amount_minor), is_earlier | (c.used_for == key))

    def reference_for(self, amount_minor: int, typed: str) -> str:
        """Return the bank's own reference of the line that a typed reference names, or else the typed one."""
        evidence = self.of_float(amount_minor, typed)
        is_replaced = evidence.verdict in (FOUND, TAKEN) and self._is_named_by_bank(evidence.lines[0])
        return str(evidence.lines[0].bank_reference) if is_replaced else typed

    def reserve(self, number: int, reference: str, recent: Iterable[tuple[int, str]]) -> None:
        """Tie a line to the reference of its float. Raises RefusedError if other float may already be for this line.

        `recent` has the amount and the reference of each pending or recently approved proposal.
        """
        with self._scope.transaction() as db:
            line, key = self.unmatched_line(number), normalise(reference)
            if line.used_for not in ("", key):
                raise RefusedError(_IS_USED)
            entries = ((one.amount_minor, one.reference) for one in Matches(self._scope).open_entries())
            others = matching.mentioned(line_of(line)) - {key}
            for amount_minor, other in (*recent, *entries):
                if amount_minor == line.amount_minor and normalise(other) in others and self._may_mean(line, other):
                    raise RefusedError(
                        N_("Float for this bank line was already requested with the reference {reference}."),
                        reference=other,
                    )
            db.execute(bank_lines.update().filter_by(number=number).values(used_for=key, was_reopened=False))

    def _may_mean(self, line: Line, reference: str) -> bool:
        """Return whether float with a reference that the line mentions may be for this line, and not for another."""
        key, is_another = normalise(reference), matching.only_resembles(line_of(line), reference)
        return not is_another and self._identifies(key, line, bank_lines.c.used_for == key)

    def reserve_for_approval(
        self, amount_minor: int, reference: str, approved: Callable[[], Iterable[tuple[int, str]]]
    ) -> None:
        """Tie a line to float that was requested before its statement came. Raises RefusedError if the line is used.

        `approved` returns the amount and the reference of each recently approved proposal.
        """
        evidence = self.of_float(amount_minor, reference)
        evidence.require_final()
        if evidence.verdict == TAKEN:
            raise RefusedError(_IS_USED)
        if evidence.verdict == FOUND and not evidence.lines[0].used_for:
            self._scope.require_index(self._scope.today)
            self.reserve(evidence.lines[0].number, reference, approved())

    def similar_entries(self, lines: Iterable[Line]) -> list[Item]:
        """Return unmatched ledger entries that may already be the float for these lines, or a part of it."""
        matches, items = Matches(self._scope), [line_of(one) for one in lines]
        entries = matches.open_entries()
        found = [entry for _, entry in matching.suggestions(items, entries)]
        for item in items:
            undone = matches.once_matched_with(item)
            found += [*matching.related(item, entries), *(one for one in entries if one.id in undone)]
        return list(dict.fromkeys(found))

    def of_interest(self, key: str, first_day: date, last_day: date, earned_minor: int) -> Evidence:
        """Return the unused credits that the banks describe as interest, in the period or soon after it."""
        c, own = bank_lines.c, FOR_INTEREST + key
        lines = self._lines(c.used_for == own) or self._lines(
            c.day.between(first_day, last_day + _NEAR), c.amount_minor > 0, c.settlement.is_(None), c.used_for == ""
        )
        named = [one for one in lines if one.used_for or _INTEREST.search(f"{one.reference} {one.text}")]
        within = [one for one in named if one.day <= last_day + timedelta(days=1)]
        exact = [one for one in named if one.amount_minor == earned_minor][:1]
        for candidates in (named, within, exact):
            if sum(one.amount_minor for one in candidates) == earned_minor:
                return Evidence(FOUND, candidates)
        return Evidence(DIFFERS if named else MISSING, named[:ROWS_SHOWN_MAX])

    def reserve_interest(self, key: str, evidence: Evidence) -> None:
        """Mark an approved period's lines, so that they justify neither float nor another period."""
        numbers = [one.number for one in evidence.lines if evidence.verdict == FOUND]
        with self._scope.transaction() as db:
            unused = bank_lines.update().where(bank_lines.c.number.in_(numbers), bank_lines.c.used_for == "")
            db.execute(unused.values(used_for=FOR_INTEREST + key))


def _certain_reversals(line: Line, debits: Iterable[Line], near: Sequence[Line]) -> list[Line]:
    """Return the debits that certainly take a deposit back. Every debit shares a reference with the deposit.

    A payer may give several equal deposits one reference. The bank's own reference then tells which one is reversed.
    `near` has the account's recent lines of the deposit's amount, or of its batch's.
    """
    keys, own = references_of(line), bank_key(line.bank_reference)
    certain = [one for one in debits if _kind(one) == REVERSAL or bank_key(one.bank_reference) == own != ""]
    if not certain:
        return []
    earlier = (one for one in near if one.amount_minor < 0 and one.day < line.day and _kind(one) == REVERSAL)
    quoted = _distinctive_references(certain) - _distinctive_references(earlier) - {own}
    taken, rivals = set[str](), []
    for other in (one for one in near if one.amount_minor > 0 and one.number != line.number):
        if (key := bank_key(other.bank_reference)) in quoted and keys & references_of(other):
            taken.add(key)
        elif other.day >= line.day and keys & references_of(other):
            rivals.append(key)
    certain = [one for one in certain if taken.isdisjoint(references_of(one))]
    is_named = own in _distinctive_references(certain) and own not in rivals
    # A cheque that is presented again has more credits than reversals.
    return certain if is_named or len(certain) > len(rivals) else []


def _distinctive_references(lines: Iterable[Line]) -> set[str]:
    """Return the lines' references, without a bank's line numbers, which other statements repeat."""
    keyed = ((key, one) for one in lines for key in references_of(one))
    return {key for key, one in keyed if matching.is_distinctive(key.lstrip("0"), one.day, one.amount_minor)}


def _kind(line: Line) -> str:
    return max(str(line.kind), kind_of_line(line.reference, line.text), key=_DOUBTS.__getitem__)


def _same_way(amount_minor: int) -> sa.ColumnElement[bool]:
    return bank_lines.c.amount_minor > 0 if amount_minor > 0 else bank_lines.c.amount_minor < 0
