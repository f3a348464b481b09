"""The bank lines that justify float and interest."""

from dataclasses import replace

import pytest

from connectors.iso20022.documents import parse
from connectors.iso20022.reading import read_deposits
from connectors.simulator.bank import TRUST_ACCOUNT
from console.errors import RefusedError
from console.finance.bank.evidence import DIFFERS, FOUND, MISSING, REVERSED, TAKEN, BankEvidence
from kibubu_shared.admin.ids import new_id
from tests.connectors.test_iso20022 import detail, entry, notification
from tests.console.finance.bank import test_camt as camt
from tests.console.finance.bank.desk import day, ids, statement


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


@pytest.mark.parametrize(
    ("reference", "of_payments"),
    [("B000123", [""]), ("77", [""]), ("", ["P1"]), ("B1", ["P1", "P2"]), ("B1", ["P1", ""]), ("B1", ["P1", "p-1"]),
     ("B1", ["P1", "B1"]), ("B1", ["N/A"]), ("N/A", ["P1", "P2"])],
)  # fmt: skip
def test_float_from_a_line_has_the_reference_under_which_a_connector_issues_it(bank, reference, of_payments):
    details = [
        detail(str(30 // len(of_payments)), "", f"<AcctSvcrRef>{own}</AcctSvcrRef><EndToEndId>INV447{at}</EndToEndId>")
        for at, own in enumerate(of_payments)
    ]
    notified = entry(reference, "30", *details)
    booked = notified.replace("</Sts>", "</Sts><BookgDt><Dt>2026-11-02</Dt></BookgDt>")
    bank.take(
        *camt.read_camt(
            camt.document(camt.stmt(camt.balance("OPBD", 0, 2), camt.balance("CLBD", 30, 2), booked)).encode()
        )
    )
    evidence = BankEvidence(bank.scope)
    lines = [evidence.line(number) for number in sorted(int(one.id) for one in bank.matches.open_lines())]
    deposits, _ = read_deposits(parse(notification(notified)), [TRUST_ACCOUNT])
    for at, (line, (deposit, _)) in enumerate(zip(lines, deposits, strict=True)):
        assert evidence.reference_of(line) == deposit.reference
        assert evidence.reference_for(line.amount_minor, f"inv-447{at}") == deposit.reference
        assert evidence.of_float(line.amount_minor, deposit.reference).lines == [line]


def test_a_bank_reference_that_an_earlier_line_has_is_not_used_again(bank):
    made = with_references(statement(0, (1, 500), (2, 500)), "INV4471", "INV4472")
    bank.take(replace(made, lines=[one._replace(bank_reference="1") for one in made.lines]))
    evidence = BankEvidence(bank.scope)
    assert [evidence.reference_for(500, typed) for typed in ("INV4471", "INV4472", "X")] == ["1", "INV4472", "X"]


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


def test_a_depositor_who_repeats_a_reference_gets_float_for_each_deposit(bank):
    bank.take(with_references(statement(0, (10, 500), (11, 500)), "AGENT20001", "AGENT20001"))
    evidence = BankEvidence(bank.scope)
    evidence.reserve(1, evidence.reference_of(evidence.line(1)), [])
    evidence.reserve(2, reference := evidence.reference_of(evidence.line(2)), [(500, "AGENT20001")])
    assert evidence.line(2).used_for == reference


def test_of_two_requests_that_came_before_their_statement_only_one_is_approved(bank):
    bank.take(with_references(statement(0, (10, 500, "Deposit FT26359")), "BANK000123"))
    evidence = BankEvidence(bank.scope)
    for _ in range(2):
        evidence.reserve_for_approval(500, "FT26359", list)
    with pytest.raises(RefusedError, match="already been used"):
        evidence.reserve_for_approval(500, "BANK000123", list)


@pytest.mark.parametrize(
    ("text", "reference", "amount_minor", "is_similar"),
    [
        ("Deposit FT26359", "FT26359-A", 200, True),  # a share of the deposit
        ("BANK000123/part 2", "BANK000123", 900, True),  # the whole batch
        ("Deposit FT26359", "FT26359", -200, False),
        ("Deposit FT26359", "FT263590", 200, False),
        ("Cash deposit", "Cash deposit", 200, False),
    ],
)
def test_float_of_another_amount_for_the_same_deposit_is_shown(bank, text, reference, amount_minor, is_similar):
    bank.take(statement(0, (10, 500, text)))
    bank.issue("i", 20, amount_minor, reference)
    evidence = BankEvidence(bank.scope)
    assert bool(evidence.similar_entries([evidence.line(1)])) == is_similar


def test_undoing_a_match_or_importing_again_does_not_hide_the_lines_float(bank):
    bank.take(statement(0, (10, 500, "Cash")))
    bank.issue("i", 20, 500, "typed by hand")
    bank.match(bank.matches.open_lines(), ["i"])
    bank.matches.undo(bank.matches.newest()[0].row.number)
    evidence = BankEvidence(bank.scope)
    assert ids(evidence.similar_entries([evidence.line(1)])) == {"i"}
    bank.checker.decide(bank.adjustments.remove(new_id(), "A", "Wrong name"), approve=True)
    bank.take(statement(0, (10, 500, "Cash"), name="B"))
    assert ids(evidence.similar_entries([evidence.line(2)])) == {"i"}


@pytest.mark.parametrize("second_day", [1, 2])
@pytest.mark.parametrize("names", [{"bank_reference": "FT26359"}, {"text": "Reversal of FT26359"}])
def test_of_two_equal_deposits_the_one_that_the_debit_names_is_reversed(bank, names, second_day):
    made = with_references(statement(0, (1, 500), (second_day, 500), (3, -500, "Reversal")), *["AGENT20001"] * 3)
    first, second, debit = made.lines
    lines = [
        first._replace(bank_reference="FT26359"),
        second._replace(bank_reference="FT26360"),
        debit._replace(**names),
    ]
    bank.take(replace(made, lines=lines))
    evidence = BankEvidence(bank.scope)
    found = [evidence.of_line(evidence.line(number)) for number in (1, 2)]
    assert [(one.verdict, len(one.reversals)) for one in found] == [(REVERSED, 1), (FOUND, 1)]


@pytest.mark.parametrize(
    ("debits", "verdicts"),
    [(["Reversal FT26359", "Reversal"], [REVERSED, REVERSED]), (["Reversal 0722100200"], [FOUND, REVERSED])],
)
def test_a_reversal_that_names_no_bank_reference_is_for_the_newest_deposit(bank, debits, verdicts):
    lines = (1, 500, "0722100200"), (2, 500), *((3, -500, one) for one in debits)
    made = with_references(statement(0, *lines), *["AGENT20001"] * len(lines))
    made.lines[:2] = (one._replace(bank_reference=f"FT2635{9 - at}") for at, one in enumerate(made.lines[:2]))
    bank.take(made)
    evidence = BankEvidence(bank.scope)
    assert [evidence.of_line(evidence.line(number)).verdict for number in (1, 2)] == verdicts


UNPAID = "Unpaid FT26359"
REVERSALS = {  # each line's day, amount, text and bank reference, and the deposits' verdicts
    "a cheque that bounces twice": (
        [(1, 500, "", "FT26359"), (3, -500, UNPAID, "FT26370"), (6, 500, "", "FT26380"), (8, -500, UNPAID, "FT26390")],
        [REVERSED, REVERSED],
    ),
    "a cheque that is paid the second time": (
        [(1, 500, "", "FT26359"), (3, -500, UNPAID, "FT26359"), (4, 500, "", "FT26359")], [FOUND, FOUND],
    ),
    "line numbers as bank references": (
        [(1, 500, "", "2"), (6, 500, "", "1"), (6, -500, "Unpaid", "2")], [FOUND, REVERSED],
    ),
    "line numbers with leading zeros": (
        [(1, 500, "", "000001"), (3, 500, "", "000002"), (6, -500, "Reversal", "000001")], [FOUND, REVERSED],
    ),
    "one reversal for two deposits with one bank reference": (
        [(on, minor, "", "FT26359") for on, minor in ((1, 500), (3, -500), (6, 500), (6, 500), (7, -500))], [FOUND] * 3,
    ),
    "a debit that names both deposits": (
        [(1, 500, "", "FT26359"), (2, 500, "", "FT26360"), (3, -500, "Reversal FT26360, copy of FT26359", "")],
        [FOUND, FOUND],
    ),
}  # fmt: skip


@pytest.mark.parametrize("case", REVERSALS)
def test_a_deposit_is_refused_only_if_its_reversal_is_certain(bank, case):
    lines, verdicts = REVERSALS[case]
    made = with_references(statement(0, *(one[:3] for one in lines)), *["CHQ004471"] * len(lines))
    made.lines[:] = (line._replace(bank_reference=one[3]) for line, one in zip(made.lines, lines, strict=True))
    bank.take(made)
    evidence = BankEvidence(bank.scope)
    found = [evidence.of_line(evidence.line(at)) for at, one in enumerate(lines, 1) if one[1] > 0]
    assert [one.verdict for one in found] == verdicts
    last_debit = max(one.day for one in made.lines if one.amount_minor < 0)
    assert all(one.reversals for one in found if one.lines[0].day <= last_debit)


@pytest.mark.parametrize("placeholder", ["N/A", "none", "NOT PROVIDED", "000000", "N/A/part 1"])
def test_a_placeholder_for_the_bank_reference_identifies_no_line(bank, placeholder):
    made = with_references(statement(0, (1, 500), (2, -500)), "INV4471", "INV4472")
    bank.take(replace(made, lines=[one._replace(bank_reference=placeholder) for one in made.lines]))
    evidence = BankEvidence(bank.scope)
    assert evidence.of_line(evidence.line(1)).verdict == FOUND
    assert evidence.reference_of(evidence.line(1)) == "INV4471"
    assert evidence.of_float(500, placeholder).verdict == MISSING
