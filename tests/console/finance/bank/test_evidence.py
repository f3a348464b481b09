"""The bank lines that justify float and interest."""

from dataclasses import replace

import pytest

from console.errors import RefusedError
from console.finance.bank.evidence import DIFFERS, FOUND, MISSING, TAKEN, BankEvidence
from tests.console.finance.bank.desk import day, statement


def with_references(made, *references):
    return replace(made, lines=[one._replace(reference=own) for one, own in zip(made.lines, references, strict=True)])


def test_evidence_says_whether_the_line_is_there_differs_or_is_used(bank):
    bank.take(statement(0, (10, 500, "Deposit FT26359"), (10, -500, "Paid FT26360")))
    evidence = BankEvidence(bank.scope)
    asked = ((500, "ft-26359"), (-500, "FT26360"), (500, "FT26360"), (500, "Deposit"), (500, ""))
    assert [evidence.of_float(*one).verdict for one in asked] == [FOUND, FOUND, MISSING, MISSING, MISSING]
    bank.take(with_references(statement(0, (11, 7)), "FT26361"))
    assert evidence.of_float(8, "FT26361").verdict == DIFFERS
    bank.issue("i", 10, 500, "typed by hand")
    bank.match([one for one in bank.matches.open_lines() if one.amount_minor == 500], ["i"])
    assert evidence.of_float(500, "FT26359").verdict == TAKEN


def test_a_line_with_two_references_is_used_under_one(bank):
    bank.take(with_references(statement(0, (10, 500, "Deposit FT26359")), "BANK000123"))
    evidence = BankEvidence(bank.scope)
    (line,) = evidence.of_float(500, "FT26359").lines
    with pytest.raises(RefusedError, match="already requested"):
        evidence.reserve(line.number, evidence.reference_of(line), [(500, "ft 26359")])
    evidence.reserve(line.number, "FT26359", [])
    assert evidence.reference_of(evidence.line(line.number)) == "FT26359"
    assert evidence.of_float(500, "BANK000123").verdict == TAKEN
    with pytest.raises(RefusedError, match="already been used"):
        evidence.reserve(line.number, "BANK000123", [])


def test_a_line_that_was_matched_after_its_request_was_rejected_cannot_be_used(bank):
    bank.take(statement(0, (10, 500, "Deposit FT26359")))
    evidence, (line,) = BankEvidence(bank.scope), bank.matches.open_lines()
    evidence.reserve(int(line.id), "FT26359", [])
    bank.issue("i", 10, 500, "another reference")
    bank.match([line], ["i"])
    with pytest.raises(RefusedError, match="already been used"):
        evidence.line(int(line.id))


def test_each_line_has_its_own_reference_and_matches_its_float_on_any_day(bank):
    texts = ("Cash", "Cash", "By FT26359", "By FT26359", "", "")
    bank.take(
        with_references(statement(0, *((1, 500, text) for text in texts)), "", "NONREF", "", "", *["B000123"] * 2)
    )
    evidence = BankEvidence(bank.scope)
    lines = [evidence.line(int(one.id)) for one in reversed(bank.matches.open_lines())]
    references = [evidence.reference_of(one) for one in lines]
    assert (len(set(references)), references[2], references[4]) == (6, "FT26359", "B000123")
    for line, reference in zip(lines, references, strict=True):
        evidence.reserve(line.number, reference, [])
    for reference in references:
        bank.issue(reference, 25, 500, reference)
    assert (bank.matches.match_requested_float(), bank.matches.open_lines()) == (6, [])


def test_an_interest_line_justifies_one_period_and_no_float(bank):
    bank.take(statement(0, (10, 600, "Credit interest"), (10, 300, "INTÉRÊTS"), (11, 900, "Deposit")))
    evidence = BankEvidence(bank.scope)
    assert evidence.of_interest("KES/1", day(1), day(9), 90_000).verdict == DIFFERS
    found = evidence.of_interest("KES/1", day(1), day(9), 900)
    assert (found.verdict, len(found.lines)) == (FOUND, 2)
    evidence.reserve_interest("KES/1", found)
    assert [evidence.of_interest(key, day(1), day(9), 900).verdict for key in ("KES/1", "KES/2")] == [FOUND, MISSING]
    with pytest.raises(RefusedError, match="already been used"):
        evidence.unmatched_line(found.lines[0].number)
