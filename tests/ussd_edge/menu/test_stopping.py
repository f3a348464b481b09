"""Behind a send that may be stopped: one key stops it, another leads home, what was left behind stays as it was."""

from __future__ import annotations

import pytest

from tests.ussd_edge.phone import KES, PIN, STOPPABLE_ONE, SmallLedger, screen
from ussd_edge.catalogues import load_words
from ussd_edge.menu import paying
from ussd_edge.menu.answers import Answer
from ussd_edge.menu.asks import Ask, AskPay, AskPaymentState, AskStop
from ussd_edge.menu.marks import Stoppable, stoppable_s
from ussd_edge.menu.orders import Kind, Order
from ussd_edge.menu.payment_texts import waits
from ussd_edge.menu.session import dialled_inputs
from ussd_edge.menu.state import Phone, initial_state
from ussd_edge.menu.texts import LANGUAGES
from ussd_edge.septets import SCREEN_SEPTETS_MAX, length

SENT = ("1", STOPPABLE_ONE, "500", PIN)
WORDS_OF = load_words(KES)


class Noting(SmallLedger):
    def __init__(self) -> None:
        super().__init__()
        self.asked: list[Ask] = []

    def __call__(self, ask: Ask) -> Answer:
        self.asked.append(ask)
        return super().__call__(ask)


def test_the_session_stays_open_and_its_path_has_a_mark_where_the_pin_was() -> None:
    shown = screen(SENT, SmallLedger())
    assert (shown.ends, shown.outcome) == (False, "may_be_stopped")
    assert shown.path == (*SENT[:3], Stoppable(15))
    assert (stoppable_s(shown.path), stoppable_s(SENT), stoppable_s(()), stoppable_s((*shown.path, "00"))) == (
        15,
        0,
        0,
        0,
    )


@pytest.mark.parametrize("from_mark", [True, False])
def test_one_stops_it_whether_the_gateway_sends_the_path_or_the_edge_kept_it(*, from_mark: bool) -> None:
    ledger = Noting()
    path = screen(SENT, ledger).path if from_mark else SENT
    stopped = screen((*path, "1"), ledger)
    assert (stopped.ends, stopped.outcome, ledger.balance_minor) == (True, "stopped", 1_000_000)
    assert stopped.text.startswith("Stopped. KES 500.00 for JANE W. is back in your account.")
    order = Order(Kind.SEND_MONEY, STOPPABLE_ONE, 50_000)
    assert ledger.asked[-1] == AskStop(order, 3)
    assert screen((*path, "1"), ledger).text == stopped.text
    assert sum(isinstance(ask, AskPay) for ask in ledger.asked) == (1 if from_mark else 2)


def test_it_is_shown_again_with_the_time_that_is_left_and_then_as_sent() -> None:
    ledger = Noting()
    path = screen(SENT, ledger).path
    ledger.left_s = 9
    assert screen(path, ledger).text.startswith("KES 500.00 goes to JANE W. in 9 s. Fee 7.00.")
    assert isinstance(ledger.asked[-1], AskPaymentState)
    assert screen(SENT, ledger).text.startswith("KES 500.00 goes to JANE W. in 9 s.")  # the last step sent again
    ledger.left_s = 0
    for inputs in (path, SENT):
        sent = screen(inputs, ledger)
        assert (sent.ends, sent.text.startswith("Sent KES 500.00 to JANE W.")) == (True, True)


def test_too_late_is_said_and_a_stopped_payment_stays_so() -> None:
    ledger = SmallLedger()
    path = screen(SENT, ledger).path
    ledger.left_s = 0
    assert screen((*path, "1"), ledger).text.startswith("Too late: the money was sent.")
    ledger.left_s = 5
    screen((*path, "1"), ledger)
    assert screen(SENT, ledger).text == "You stopped this payment. Nothing was paid."
    assert screen(path, ledger).text == "You stopped this payment. Nothing was paid."


@pytest.mark.parametrize("from_mark", [True, False])
def test_home_leads_away_also_when_it_was_posted_meanwhile(*, from_mark: bool) -> None:
    ledger = SmallLedger()
    path = screen(SENT, ledger).path if from_mark else SENT
    home = screen((*path, "00"), ledger)
    assert (home.ends, home.depth, home.text.startswith("Kibubu")) == (False, 0, True)
    ledger.left_s = 0
    assert "Enter till number" in screen((*path, "00", "2"), ledger).text
    again = screen((*path, "00", "5", PIN), ledger)
    assert (again.ends, "9,493.00" in again.text) == (True, True)


def test_anything_else_is_no_stop_and_is_not_kept() -> None:
    ledger = SmallLedger()
    path = screen(SENT, ledger).path
    for typed in ("2", PIN, "11", ""):
        shown = screen((*path, typed), ledger)
        assert shown.text.startswith("Choose a number from the list.\nKES 500.00 goes to JANE W. in 15 s.")
        assert (shown.ends, shown.path[-1]) == (False, "")
    assert screen((*path, "9", "1"), ledger).outcome == "stopped"
    assert screen((*screen(SENT, SmallLedger()).path, "0"), ledger).outcome == "exit"


@pytest.mark.parametrize("status", ["unknown", "not_applied"])
def test_where_the_ledger_does_not_answer_nothing_is_promised(status: str) -> None:
    def silent(ask: Ask) -> Answer:
        return Answer(status) if isinstance(ask, AskStop) else ledger(ask)

    ledger = SmallLedger()
    path = screen(SENT, ledger).path
    told = screen((*path, "1"), silent)
    assert told.text.startswith("We do not know yet if it was stopped. Dial again at once")
    assert screen((*path, "1"), ledger).outcome == "stopped"


def test_a_number_that_is_dialled_stops_nothing_by_itself() -> None:
    assert dialled_inputs(("9", "7", "471"), KES) == ("9", "7")
    assert screen(("9", "7"), SmallLedger()).text == "There is no payment that can still be stopped."


@pytest.mark.parametrize("language", list(LANGUAGES))
def test_it_fits_in_every_language(language: str) -> None:
    words, at = WORDS_OF[language], initial_state(Phone("", WORDS_OF, language))
    long = Answer("ok", "W" * 60, 30_900, 99_999_999_99, amount_minor=24_999_999, receipt="8Q4ZK1N0WT", left_s=120)
    order = Order(Kind.SEND_MONEY, STOPPABLE_ONE, 24_999_999)
    room = SCREEN_SEPTETS_MAX - length(words.complaint("Choose a number from the list."))
    assert length(f"\n{waits(words, order, long)}\n99 {words(paying.STOP)}\n{words.back[1]}") <= room
    assert length(paying.stopped(at, long).text) <= SCREEN_SEPTETS_MAX
    for status in ("unknown", "too_late_to_stop", "cannot_be_stopped", "original_not_found"):
        assert length(paying.stopped(at, Answer(status)).text) <= SCREEN_SEPTETS_MAX
