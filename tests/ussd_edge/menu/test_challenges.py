"""A question after the PIN: no input but an answer to it does anything, the PIN stays nowhere, every screen fits."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.ussd_edge.phone import ASKED_ABOUT, KES, PIN, SmallLedger, screen
from ussd_edge import septets
from ussd_edge.catalogues import load_words
from ussd_edge.menu import paying
from ussd_edge.menu.answers import Answer
from ussd_edge.menu.asks import Ask, AskAnswerChallenge, AskPay
from ussd_edge.menu.marks import Challenged, Input, Mark
from ussd_edge.menu.refusals import REFUSED, refused

TO_PIN = ["1", ASKED_ABOUT, "500", PIN]
WORDS = load_words(KES)


def asked(question: int) -> SmallLedger:
    ledger = SmallLedger()
    ledger.question = question
    return ledger


@pytest.mark.parametrize("language", list(WORDS))
@pytest.mark.parametrize("question", [1, 2, 3, 4, 5])
def test_every_question_fits_a_screen_with_its_complaint(question: int, language: str) -> None:
    words = WORDS[language]
    text = words.complaint(paying.challenge_complaint(question)) + "\n" + paying.shown_challenge(question, words)
    assert septets.length(text) <= septets.SCREEN_SEPTETS_MAX
    assert all(f"\n{key} " in text for key in ("9", "0"))


def test_the_screen_stays_open_and_the_pin_leaves_the_path() -> None:
    shown = screen(TO_PIN, asked(2))
    assert (shown.ends, shown.outcome) == (False, "question")
    assert shown.path == ("1", ASKED_ABOUT, "500", Challenged(2))
    answered = screen([*shown.path, "2"], paid_by(shown.path))
    assert answered.outcome == "ok"


def paid_by(path: tuple[Input, ...]) -> SmallLedger:
    """A ledger in which this path has paid, as another edge asked it to."""
    ledger = asked(2)
    screen([PIN if isinstance(text, Mark) else text for text in path], ledger)
    return ledger


@pytest.mark.parametrize(
    ("answer", "outcome"),
    [("1", "refused_by_fraud_check"), ("2", "ok"), ("9", "held_for_review"), ("0", "not_paid"), ("00", "continue")],
)
def test_an_answer_is_one_payments_however_often_it_comes(answer: str, outcome: str) -> None:
    ledger = asked(1)
    shown = [screen([*TO_PIN, answer], ledger) for _ in range(5)]
    assert {one.outcome for one in shown} == {outcome}
    assert len({one.text for one in shown}) == 1
    paid = outcome == "ok"
    assert (ledger.balance_minor < 1_000_000) == paid


@settings(deadline=None)
@given(st.integers(0, 9), st.text(max_size=6))
def test_whatever_is_no_answer_is_asked_again(question: int, typed: str) -> None:
    said: list[Ask] = []
    ledger = asked(question)

    def answers(ask: Ask) -> Answer:
        said.append(ask)
        return ledger(ask)

    is_answer = paying.challenge_accepts(question, typed.strip()) or typed.strip() in ("0", "00")
    shown = screen([*TO_PIN, typed], answers)
    if not is_answer:
        assert shown.outcome == "question"
        assert shown.path[-1] == ""
        assert [type(ask) for ask in said] == [AskPay]
    assert PIN not in shown.text


def test_a_mark_that_no_pin_made_pays_nothing() -> None:
    ledger = SmallLedger()
    told = screen(["1", ASKED_ABOUT, "500", Challenged(1), "2"], ledger)
    assert told.ends
    assert ledger.balance_minor == 1_000_000


def test_the_answer_goes_with_the_place_of_the_pin() -> None:
    said: list[Ask] = []
    ledger = asked(3)

    def answers(ask: Ask) -> Answer:
        said.append(ask)
        return ledger(ask)

    screen([*TO_PIN, "12", "nonsense", "005"], answers)
    pay, answer = said
    assert isinstance(pay, AskPay)
    assert isinstance(answer, AskAnswerChallenge)
    assert (answer.step, answer.order, answer.answer) == (pay.step, pay.order, "005")


def test_who_was_talked_into_paying_can_say_so_instead_of_a_proof() -> None:
    assert [paying.challenge_accepts(question, "1") for question in (3, 4, 5)] == [False, True, True]
    assert not paying.challenge_accepts(5, "2")


def test_too_late_is_said() -> None:
    words = WORDS["en"]
    assert refused(words, Answer("question_has_expired")) == REFUSED["question_has_expired"]
