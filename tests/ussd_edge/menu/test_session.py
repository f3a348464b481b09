"""The menu: back and home everywhere, nothing paid by a wrong input, and every screen within 182 septets."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from kibubu.payments.v1.payments_pb2 import BlockAccountRequest, ChangePinRequest, RecentPayment, RequestPaymentRequest
from msgspec import structs

from node.ledger.statuses import PaymentStatus
from tests.ussd_edge.phone import KES, OWN_NUMBER, PIN, RECEIPT, Memory, SmallLedger, screen
from ussd_edge import septets
from ussd_edge.catalogues import load_words
from ussd_edge.limits import INPUT_CHARACTERS_MAX, INPUTS_MAX
from ussd_edge.menu import fields, texts
from ussd_edge.menu.answers import NEW_QUOTE, NOT_APPLIED, UNKNOWN, Answer, ListItem
from ussd_edge.menu.asks import (
    Ask,
    AskBalance,
    AskCall,
    AskDeclineRequest,
    AskPay,
    AskPaymentRequests,
    AskQuote,
)
from ussd_edge.menu.identity import MUST_CHANGE_PIN
from ussd_edge.menu.marks import Input, WrongPin
from ussd_edge.menu.orders import Kind, Order
from ussd_edge.menu.paging import Screen
from ussd_edge.menu.quoting import OF_AMOUNT
from ussd_edge.menu.refusals import refused as refusal
from ussd_edge.menu.session import dialled_inputs

JOURNEYS = {
    "send": ["1", "0712000002", "500", PIN],
    "till": ["2", "123456", "300", PIN],
    "bill": ["3", "888880", "ACC9", "1200", PIN],
    "airtime": ["4", "1", "50", PIN],
    "airtime for another": ["4", "2", "0712000003", "20", PIN],
    "balance": ["5", PIN],
    "withdraw": ["7", "20001", "1000", PIN],
    "last payments": ["9", "1", PIN],
    "deposit": ["10", "1", "0712000002", "700", PIN],
    "float": ["10", "2", "20002", "5000", PIN],
    "pay a customer": ["11", "1", "0712000002", "800", PIN],
    "refund": ["11", "2", RECEIPT.lower(), "80.50", PIN],
    "voucher": ["8", "0712000009", "600", PIN],
    "pay out a voucher": ["10", "3", RECEIPT, "012345", PIN],
    "pay a request": ["9", "3", "7", PIN],
    "abroad": ["12", "+256 772 000 001", "1000", PIN],
}
ORDERS = {
    "send": Order(Kind.SEND_MONEY, "0712000002", 50_000),
    "till": Order(Kind.PAY_TILL, "123456", 30_000),
    "bill": Order(Kind.PAY_BILL, "888880", 120_000, "ACC9"),
    "airtime": Order(Kind.BUY_AIRTIME, OWN_NUMBER, 5_000),
    "airtime for another": Order(Kind.BUY_AIRTIME, "0712000003", 2_000),
    "withdraw": Order(Kind.CASH_OUT, "20001", 100_000),
    "deposit": Order(Kind.CASH_IN, "0712000002", 70_000),
    "float": Order(Kind.AGENT_FLOAT, "20002", 500_000),
    "pay a customer": Order(Kind.MERCHANT_PAYOUT, "0712000002", 80_000),
    "refund": Order(Kind.REFUND, "", 8_050, original=RECEIPT),
    "voucher": Order(Kind.SEND_TO_UNREGISTERED, "0712000009", 60_000),
    "pay out a voucher": Order(Kind.REDEEM_VOUCHER, "", 0, original=RECEIPT, secret="012345"),
    "pay a request": Order(Kind.PAY_REQUEST, "", 0, request=7),
    "abroad": Order(Kind.REMITTANCE, "256772000001", 100_000, to_currency="UGX"),
}
NO_REFUSALS = (PaymentStatus.OK, PaymentStatus.PAYMENT_CHALLENGED)  # see test_questions.py
READS = {"balance": 0, "last payments": 5}
PLACES = [(name, depth) for name, inputs in JOURNEYS.items() for depth in range(len(inputs))]


def pin_in(ask: Ask) -> str | None:
    request = ask.request if isinstance(ask, AskCall) else ask
    return request.pin if isinstance(request, AskPay | AskBalance | ChangePinRequest | BlockAccountRequest) else None


def without_path(shown: Screen) -> Screen:
    return structs.replace(shown, path=())


class Recorder:
    """Keeps what was asked; answers as the small ledger."""

    def __init__(self) -> None:
        self.asks: list[Ask] = []
        self._ledger = SmallLedger()

    def __call__(self, ask: Ask) -> Answer:
        self.asks.append(ask)
        return self._ledger(ask)

    @property
    def payments(self) -> list[AskPay]:
        return [ask for ask in self.asks if isinstance(ask, AskPay)]


@pytest.mark.parametrize(("name", "depth"), PLACES)
def test_back_and_home_work_at_every_place(name: str, depth: int) -> None:
    so_far, recorder = JOURNEYS[name][:depth], Recorder()
    home = screen([], recorder)
    assert without_path(screen([*so_far, "00"], recorder)) == home
    back = screen([*so_far, "0"], recorder)
    if depth == 0:
        assert (back.text, back.ends) == ("Thank you for using Kibubu.", True)
    else:
        assert without_path(back) == without_path(screen(so_far[:-1], recorder))
        # What was taken back may be given again, and the journey ends as if nothing had been.
        assert screen([*so_far, "0", *JOURNEYS[name][depth - 1 :]], SmallLedger()).outcome == "ok"
    assert screen([*so_far, "00", *JOURNEYS[name]], SmallLedger()).outcome == "ok"
    assert recorder.payments == []


@pytest.mark.parametrize("name", list(JOURNEYS))
def test_only_the_pin_pays_and_it_pays_what_was_shown(name: str) -> None:
    inputs, recorder = JOURNEYS[name], Recorder()
    for depth in range(len(inputs)):
        assert not screen(inputs[:depth], recorder).ends
    assert recorder.payments == []
    quoted = [ask.order for ask in recorder.asks if isinstance(ask, AskQuote)]
    assert quoted == ([ORDERS[name]] if name in ORDERS else [])
    recorder.asks.clear()
    assert screen(inputs, recorder).ends
    step = len(inputs) - 1
    expected = AskPay(ORDERS[name], PIN, step, screen=step) if name in ORDERS else AskBalance(PIN, step, READS[name])
    assert [ask for ask in recorder.asks if not isinstance(ask, AskPaymentRequests)] == [expected]


def test_what_waits_is_listed_and_refused_without_a_pin() -> None:
    recorder = Recorder()
    listed = screen(["9", "4"], recorder)
    assert listed.text.startswith(
        "Payment requests\n7: 400.00 Mama Mboga\n5: 1,200.00 Kibubu Power\nEnter a number from the list"
    )
    assert screen(["9", "4", "7"], recorder).text.startswith("Decline request 7?\n7: 400.00 Mama Mboga\n1 Yes\n0 Back")
    assert without_path(screen(["9", "4", "7", "0"], recorder)) == without_path(listed)
    assert screen(["9", "4", "7", "2"], recorder).text.startswith(texts.NOT_A_CHOICE)
    assert not any(isinstance(ask, AskDeclineRequest) for ask in recorder.asks)
    done = screen(["9", "4", "7", "1"], recorder)
    assert (done.text, done.ends) == ("Request declined. Nothing was paid.", True)
    assert [ask for ask in recorder.asks if isinstance(ask, AskDeclineRequest)] == [AskDeclineRequest(7)]
    assert screen(["9", "4", "8", "1"], recorder).text == "There is no such request."
    assert screen(["9", "4", "98"], recorder).text == f"{fields.REQUEST.complaint}\n{listed.text}"
    nothing = screen(["9", "3"], lambda _: Answer("ok"))
    assert (nothing.text, nothing.ends) == ("You have no payment requests.", True)


@pytest.mark.parametrize("newest", [110, 100, 1_207])
def test_many_that_wait_are_paged_and_each_can_be_chosen(newest: int) -> None:
    """Also the one whose number is that of the next page."""
    waiting = tuple(ListItem(number, "Kibubu Power and Light", 99_999_900) for number in range(newest, newest - 10, -1))
    asked: list[Ask] = []

    def answers(ask: Ask) -> Answer:
        asked.append(ask)
        return Answer("ok", waiting=waiting, amount_minor=99_999_900, payee_name="Kibubu")

    seen: list[int] = []
    inputs = ["9", "3"]
    while True:
        shown = screen(inputs, answers)
        assert septets.length(shown.text) <= septets.SCREEN_SEPTETS_MAX
        seen += [int(line.partition(":")[0]) for line in shown.text.split("\n") if ":" in line]
        if "98 More" not in shown.text or any(one.number == 98 for one in waiting):
            break
        inputs.append("98")
    if 98 not in {one.number for one in waiting}:
        assert seen == [one.number for one in waiting]
    for one in waiting:
        asked.clear()
        assert "999,999.00 to Kibubu?" in screen(["9", "3", str(one.number)], answers).text
        assert Order(Kind.PAY_REQUEST, "", 0, request=one.number) in [getattr(ask, "order", None) for ask in asked]


def test_a_pin_is_changed_in_one_input_that_is_not_kept() -> None:
    recorder = Recorder()
    asked = screen(["9", "5"], recorder)
    assert asked.text.startswith("Enter old PIN")
    for malformed in ("246", "24681357", "246813571358", "2468135713570", "24681357135a"):
        shown = screen(["9", "5", malformed], recorder)
        assert shown.text.startswith(texts.NOT_A_PIN)
        assert shown.path[-1] == ""
    assert recorder.asks == []
    wrong = screen(["9", "5", "111113571357"], recorder)
    assert wrong.text.startswith("Wrong PIN. 2 tries left.\n" + "Enter old PIN")
    assert wrong.path == ("9", "5", WrongPin(2))
    done = screen([*wrong.path, "246813571357"], recorder)
    assert (done.text, done.ends, done.path[-1]) == ("Your PIN has been changed.", True, "")
    assert recorder.asks == [
        AskCall(ChangePinRequest(msisdn=OWN_NUMBER, currency="KES", pin=pin, new_pin="1357"), step, "change PIN")
        for step, pin in ((2, "1111"), (3, PIN))
    ]
    assert dialled_inputs(["9", "5", "246813571357"], KES) is None


def test_an_account_is_blocked_from_any_phone() -> None:
    recorder = Recorder()
    assert screen(["9", "6", "0712000009"], recorder).text.startswith("Block 0712000009?")
    done = screen(["9", "6", "0712000009", PIN], recorder, own_number="254712000002")
    assert (done.text, done.ends) == ("The account is blocked. Nothing can be paid from it. Ask a Kibubu agent.", True)
    request = BlockAccountRequest(msisdn="0712000009", currency="KES", pin=PIN, from_msisdn="254712000002")
    assert recorder.asks == [AskCall(request, 3, "block 0712000009")]


def test_a_business_asks_for_a_payment() -> None:
    recorder = Recorder()
    assert screen(["11", "3", "0712000002", "400"], recorder).text.startswith(
        "Request KES 400.00 from 0712000002?\nEnter PIN"
    )
    assert recorder.asks == []
    done = screen(["11", "3", "0712000002", "400", PIN], recorder)
    assert (done.text, done.ends) == ("Payment request sent to the customer.", True)
    request = RequestPaymentRequest(
        merchant_msisdn=OWN_NUMBER, payer_msisdn="0712000002", amount_minor=40_000, currency="KES", pin=PIN
    )
    assert recorder.asks == [AskCall(request, 4, "ask 0712000002 40000")]
    assert dialled_inputs(["11", "3", "0712000002", "400", PIN], KES) is None


def test_a_payment_is_returned_by_its_receipt() -> None:
    recorder = Recorder()
    confirm = screen(["9", "2", RECEIPT], recorder)
    assert confirm.text.startswith("Return KES 500.00 to Wanjiku? No fee.")
    done = screen(["9", "2", RECEIPT, PIN], recorder)
    assert (done.ends, done.outcome) == (True, "reversal_is_reserved")
    assert done.text.startswith("Reversal requested.")
    assert [ask.order for ask in recorder.payments] == [Order(Kind.REVERSAL, "", 0, original=RECEIPT)]
    assert screen(["9", "2", "UK55F7AQHZ"], recorder).outcome == "original_not_found"
    assert screen(["9", "2", "UK55F7AQH"], recorder).text.startswith(fields.RETURN.complaint)


def test_a_payment_is_returned_by_its_number_in_the_list() -> None:
    shown = screen(["9", "2"], Recorder())
    assert shown.text.startswith("Choose a payment\n1 500.00 JANE W. 25/11\n2 Otieno requests 300.00 back\n")
    asked = screen(["9", "2", "417"], lambda _: Answer("ok", "Wanjiku", amount_minor=50_000, asked_name="JANE W."))
    assert asked.text.startswith("KES 500.00 can be recovered from JANE W.. Request a reversal?\nEnter PIN")
    plain = screen(["9", "2"], lambda _: Answer("ok"))
    assert plain.text.startswith("Enter receipt number")  # nothing is listed, and an old receipt is as good


@pytest.mark.parametrize("inputs", [["9", "2"], ["9", "3"], ["9", "7"]])
def test_a_ledger_that_did_not_answer_has_not_said_that_there_is_nothing(inputs: list[str]) -> None:
    assert screen(inputs, lambda _: Answer(NOT_APPLIED)).text == texts.BUSY_READING


def test_a_refusal_before_the_pin_leaves_a_way_back() -> None:
    recorder = Recorder()
    refused = screen(["1", "0799999999", "500"], recorder)
    assert (refused.ends, refused.outcome, refused.depth) == (False, "payee_not_found", 3)
    assert refused.text.endswith("\n0 Back\n00 Home")
    again = ["1", "0799999999", "500", "0", "0", "0712000002", "500", PIN]
    assert screen(again, recorder).outcome == "ok"
    assert [ask.order.payee for ask in recorder.payments] == ["0712000002"]


@pytest.mark.parametrize("number", ["0712 000 002", "0712-000-002", "(0712) 000.002", "+254 712 000 002"])
def test_a_number_may_be_written_as_people_write_it(number: str) -> None:
    recorder = Recorder()
    screen(["1", number, "500"], recorder)
    (ask,) = recorder.asks
    assert isinstance(ask, AskQuote)
    assert ask.order.payee in ("0712000002", "254712000002")


def test_only_what_would_be_lost_is_offered_again() -> None:
    depths = [screen(inputs, Recorder()).depth for inputs in (["9"], ["1"], ["1", "0712000002"], ["5"])]
    assert depths == [0, 0, 2, 0]  # a balance enquiry is simply dialled again


@pytest.mark.parametrize(
    "digits",
    ["٢٤٦٨", "\uff12\uff14\uff16\uff18", "²⁴⁶⁸", "२४६८"],
    ids=["arabic", "full width", "superscript", "devanagari"],
)
def test_digits_of_other_scripts_are_no_digits(digits: str) -> None:
    """int() would take them; the ledger, the phone's network and the eye would not agree on them."""
    recorder = Recorder()
    assert screen([digits[0]], recorder).text.startswith(texts.NOT_A_CHOICE)
    assert screen(["1", digits * 3], recorder).text.startswith(texts.NOT_A_NUMBER)
    assert screen(["2", digits + digits[:2]], recorder).text.startswith(fields.TILL.complaint)
    assert screen(["2", "123456", digits], recorder).text.startswith(texts.NOT_AN_AMOUNT)
    assert screen(["5", digits], recorder).text.startswith(texts.NOT_A_PIN)
    assert recorder.asks == []


@pytest.mark.parametrize("name", list(JOURNEYS))
def test_a_path_that_is_kept_holds_no_pin_and_leads_to_the_same_screens(name: str) -> None:
    """Told one input at a time from what was kept, a journey with a mistyped and a wrong PIN is the same journey."""
    *before, pin = JOURNEYS[name]
    typed = [*before, "12345", "1111", "0", *before[-1:], pin]
    whole, bit_by_bit = SmallLedger(), Recorder()
    path: tuple[Input, ...] = ()
    for at, one in enumerate(typed):
        expected = screen(typed[: at + 1], whole)
        shown = screen([*path, one], bit_by_bit)
        assert (shown.text, shown.ends) == (expected.text, expected.ends)
        path = shown.path
        assert not {"12345", "1111", PIN} & set(path)
    assert shown.outcome == "ok"
    tries = [ask.step for ask in bit_by_bit.asks if pin_in(ask) is not None]
    assert tries == [typed.index("1111"), len(typed) - 1]
    assert WrongPin(2) in path


@pytest.mark.parametrize(
    ("tail", "inputs"),
    [
        ([], ()),
        (["1"], ("1",)),
        (["1", "0712000002", "500"], ("1", "0712000002", "500")),
        (["3", "888880", "ACC9", "1200"], ("3", "888880", "ACC9", "1200")),
        (["1", "0712000002", "500", PIN], None),
        (["1", "0712000002", "500", "24680"], None),  # perhaps a PIN that was mistyped
        (["5", PIN], None),
        (["4", "1", "50", PIN], None),
        (["1", "0712000002", "x", PIN, "2468"], ("1", "0712000002", "x")),  # what follows a mistake is not used
        (["19", "5", PIN], ("19",)),
        (["1", "1", "500", PIN], ("1",)),  # the key of a list that nobody has seen
        (["10", "1", "0712000002", "700", PIN], None),
        (["9", "1", PIN], None),
        (["1", "0", "5", PIN], ("1", "0")),
        (["", "1"], ("",)),
    ],
)
def test_what_is_dialled_behind_the_code_never_reaches_the_pin(tail: list[str], inputs: tuple[str, ...] | None) -> None:
    assert dialled_inputs(tail, KES) == inputs


@pytest.mark.parametrize("pin", ["", "1", "123", "12345", "246 8", "-246", "24.8", "abcd", "\N{PILE OF POO}" * 4])
def test_a_malformed_pin_is_asked_for_again_and_sent_to_nobody(pin: str) -> None:
    recorder = Recorder()
    shown = screen([*JOURNEYS["till"][:-1], pin], recorder)
    assert shown.text.startswith(texts.NOT_A_PIN)
    assert not shown.ends
    assert recorder.payments == []


def test_the_limits_of_a_session() -> None:
    recorder = Recorder()
    most = ["9"] * INPUTS_MAX
    assert not screen(most, recorder).ends
    assert screen([*most, "9"], recorder).outcome == "too_long"
    assert not screen(["9" * INPUT_CHARACTERS_MAX], recorder).ends
    assert screen(["9" * (INPUT_CHARACTERS_MAX + 1)], recorder).outcome == "too_long"


@pytest.mark.parametrize(
    ("status", "words"),
    [(UNKNOWN, "Do NOT pay again now"), (NOT_APPLIED, "Dial again to see the result or to continue")],
)
def test_what_is_not_known_is_said(status: str, words: str) -> None:
    def answers(ask: Ask) -> Answer:
        return Answer(status) if isinstance(ask, AskPay) else SmallLedger()(ask)

    shown = screen(JOURNEYS["send"], answers)
    assert shown.ends
    assert words in shown.text
    assert shown.outcome == status


@pytest.mark.parametrize("status", [status.name.lower() for status in PaymentStatus if status not in NO_REFUSALS])
def test_every_refusal_of_the_ledger_ends_with_a_sentence_that_says_no_success(status: str) -> None:
    def answers(ask: Ask) -> Answer:
        return Answer(status, tries_left=1) if isinstance(ask, AskPay) else SmallLedger()(ask)

    shown = screen(JOURNEYS["bill"], answers)
    goes_on = {*NEW_QUOTE, *OF_AMOUNT, *MUST_CHANGE_PIN, "voucher_secret_wrong", "same_payment_was_just_made"}
    assert shown.ends == (status not in {"pin_wrong", *goes_on})
    assert shown.outcome == ("continue" if status in goes_on else status)
    assert shown.text.startswith(texts.PRICE_CHANGED) == (status in NEW_QUOTE - {"quote_has_expired"})
    assert shown.text.startswith(texts.PAYEE_CHANGED) == (status == "quote_has_expired")
    assert "Paid" not in shown.text
    assert shown.text == shown.fitted


def test_a_refusal_says_what_to_do_or_whose_fault_it_is_not() -> None:
    said = {
        "payee_is_no_customer": (
            "This number belongs to an agent or a business. Use Withdraw cash, Pay till or Pay bill."
        ),
        "operator_has_not_the_money": (
            "The payment failed on our side. Nothing was paid. Your balance is not the reason."
        ),
        "price_has_changed": "The price has changed. Nothing was paid.",
    }
    order = Order(Kind.SEND_MONEY, "0712000002", 50_000)
    for status, sentence in said.items():
        assert refusal(load_words(KES)["en"], Answer(status), order) == sentence
        for words in load_words(KES).values():
            assert refusal(words, Answer(status), order) != refusal(words, Answer("no such status"), order)


def test_a_number_of_a_business_is_refused_before_the_pin() -> None:
    shown = screen(["1", "0711000009", "500"], lambda _: Answer("payee_is_no_customer"))
    assert (shown.ends, shown.text.endswith("\n0 Back\n00 Home")) == (False, True)


# --- random journeys --------------------------------------------------------------------------------------------------

NASTY_NAMES = st.one_of(
    st.text(max_size=80),
    st.text(alphabet="^{}[]~|\\€", max_size=64),
    st.sampled_from(
        [
            "",
            "W" * 64,
            "^" * 64,
            "€" * 21,
            "\N{PILE OF POO}" * 16,
            "Ngũgĩ wa Thiong`o",
            "a\nb\rc",
            "END ok",
            "{amount}",
            "%s",
        ]
    ),
)
STATUSES = st.sampled_from([*(status.name.lower() for status in PaymentStatus), UNKNOWN, NOT_APPLIED, "of the future"])
MONEY = st.one_of(st.just((1 << 63) - 1), st.integers(0, (1 << 63) - 1))
MOST_MINOR = 9_999_999_999  # of one payment
WAITING = st.lists(
    st.builds(ListItem, st.integers(1, 99_999), NASTY_NAMES, st.integers(1, MOST_MINOR)), max_size=10
).map(tuple)
RECENT = st.lists(
    st.builds(
        RecentPayment,
        timestamp_ns=st.integers(0, 4 * 10**18),
        amount_minor=st.integers(-MOST_MINOR, MOST_MINOR),
        other_name=NASTY_NAMES,
    ),
    max_size=5,
).map(tuple)
ANSWERS = st.builds(
    Answer,
    STATUSES,
    NASTY_NAMES,
    st.integers(0, 10**12),
    MONEY,
    MONEY,
    st.integers(0, 3),
    st.just("8Q4ZK1N0WT"),
    RECENT,
)
OK_ANSWERS = st.builds(
    Answer,
    st.just("ok"),
    NASTY_NAMES,
    st.integers(0, 10**12),
    MONEY,
    MONEY,
    st.just(3),
    st.just("8Q4ZK1N0WT"),
    RECENT,
    st.just(0),
    st.just("012345"),
    WAITING,
    st.just(0),
    st.integers(0, 10**11),
    st.just("UGX"),
    st.sampled_from(["28.45", "0.000123456789", "", "999999999999"]),
    st.integers(0, 4 * 10**18),
)
WORDS_OF = load_words(KES)
LANGUAGE = st.sampled_from(list(WORDS_OF))
INPUTS = st.one_of(
    st.sampled_from(
        [
            "1",
            "2",
            "3",
            "4",
            "5",
            "6",
            "7",
            "8",
            "9",
            "10",
            "0",
            "00",
            "98",
            "11",
            "12",
            "+256772000001",
            PIN,
            "20001",
            "0712000002",
            "+254712000002",
            "123456",
            "8888888",
            "500",
        ]
    ),
    st.sampled_from(["999999999.99", "A" * 20, "#/._- 9", "123456789012345", "1111", " 1 "]),
    st.text(max_size=70),
)
JOURNEY = st.one_of(
    st.lists(INPUTS, max_size=12),
    st.sampled_from(list(JOURNEYS.values())),
    st.sampled_from(
        [
            ["3", "8888888", "#" * 20, "999999999.99"],
            ["3", "8888888", "#" * 20, "999999999.99", "12"],
            ["3", "8888888", "#" * 20, "999999999.99", PIN],
            ["1", "+99999999999999", "999999999.99", PIN],
        ]
    ),
)


@settings(max_examples=400, deadline=None)
@given(JOURNEY, st.lists(st.one_of(OK_ANSWERS, ANSWERS), min_size=1, max_size=12), LANGUAGE)
def test_every_screen_of_every_journey_fits_a_phone(inputs: list[str], answers: list[Answer], language: str) -> None:
    """And fits whole: a screen that had to be cut would lose the way back, or the question."""
    assert_fits(inputs, answers, language)


AMOUNTS = st.one_of(st.just("999999999.99"), st.integers(1, 10**9 - 1).map(str))
COMPLETE = st.one_of(
    st.tuples(st.just("1"), st.from_regex(r"071[0-9]{7}", fullmatch=True).filter(str.isascii), AMOUNTS),
    st.tuples(st.just("2"), st.just("1234567"), AMOUNTS),
    st.tuples(st.just("3"), st.just("8888888"), st.sampled_from(["#" * 20, "ACC9"]), AMOUNTS),
    st.tuples(st.just("4"), st.just("2"), st.just("+2348031234567"), AMOUNTS),
    st.tuples(st.just("7"), st.just("2000001"), AMOUNTS),
    st.tuples(st.just("9"), st.just("1")),
    st.tuples(st.just("9"), st.just("2"), st.just(RECEIPT)),
    st.tuples(st.just("9"), st.just("3"), st.just("99999")),
    st.tuples(st.just("9"), st.just("4"), st.just("99999")),
    st.tuples(st.just("9"), st.just("5")),
    st.tuples(st.just("9"), st.just("6"), st.just("+2348031234567")),
    st.tuples(st.just("11"), st.just("3"), st.just("+2348031234567"), AMOUNTS),
    st.tuples(st.just("11"), st.just("2"), st.just(RECEIPT), AMOUNTS),
    st.tuples(st.just("10"), st.just("1"), st.just("+2348031234567"), AMOUNTS),
    st.tuples(st.just("10"), st.just("2"), st.just("2000001"), AMOUNTS),
    st.tuples(st.just("11"), st.just("1"), st.just("+2348031234567"), AMOUNTS),
    st.tuples(st.just("12"), st.sampled_from(["+256772000001", "00255754000001", "+12025550123"]), AMOUNTS),
)


@settings(max_examples=300, deadline=None)
@given(COMPLETE, st.sampled_from([[], ["12"], [PIN], ["12", PIN]]), OK_ANSWERS, LANGUAGE)
def test_the_last_screens_fit_whatever_the_name_and_the_sums(
    inputs: tuple[str, ...], ending: list[str], answer: Answer, language: str
) -> None:
    assert_fits([*inputs, *ending], [answer], language)


def assert_fits(inputs: list[str], answers: list[Answer], language: str = "en") -> None:
    given_answers = iter(answers * 13)
    asks: list[Ask] = []

    def ledger(ask: Ask) -> Answer:
        asks.append(ask)
        return next(given_answers)

    shown = screen(inputs, ledger, words_of=WORDS_OF, language=language)
    words = WORDS_OF[shown.language]
    assert septets.length(shown.fitted) <= septets.SCREEN_SEPTETS_MAX
    assert shown.fitted == shown.text
    is_question = shown.outcome == "question"  # see test_questions.py
    if not shown.ends and not is_question:
        assert shown.text.endswith((*words.back, f"0 {words(texts.EXIT)}", f"98 {words(texts.MORE)}"))
    assert len(asks) <= len(inputs) + 1
    for ask in asks:
        if isinstance(ask, AskPay):
            assert inputs[ask.step].strip() == ask.pin
            assert ask.order.amount_minor > 0 or ask.order.original or ask.order.request


MANY = st.lists(
    st.one_of(INPUTS, st.sampled_from(["1", "2", "3", "4", "5", "6", PIN, "1111", "12345", "500"])), max_size=25
)


@settings(max_examples=300, deadline=None)
@given(st.one_of(JOURNEY, MANY, st.tuples(COMPLETE, MANY).map(lambda pair: [*pair[0], *pair[1]])), LANGUAGE)
def test_one_input_at_a_time_is_the_same_session_as_all_of_them(inputs: list[str], language: str) -> None:
    """From the path that was kept, without its PINs, every screen and every question about money are the same."""
    whole, bit_by_bit = SmallLedger(), Recorder()
    path: tuple[Input, ...] = ()
    memories = Memory(), Memory()
    for at in range(len(inputs) + 1):
        expected = screen(inputs[:at], whole, words_of=WORDS_OF, language=language, memory=memories[0])
        bit_by_bit.asks.clear()
        shown = screen(
            [*path, *inputs[max(at - 1, 0) : at]], bit_by_bit, words_of=WORDS_OF, language=language, memory=memories[1]
        )
        assert shown == expected
        tries = [ask for ask in bit_by_bit.asks if pin_in(ask) is not None]
        assert [ask.step for ask in tries] in ([], [at - 1])  # a PIN is asked about once, where it was typed
        assert all(shown.path[ask.step] != pin_in(ask) for ask in tries)
        if shown.ends:
            return
        path = shown.path


@pytest.mark.parametrize("typed", ["1,000", "1,000.00", "1000/=", "Ksh 1000", "KES1000", "1000.", "1 0 0 0"])
def test_an_amount_may_be_written_as_people_write_it(typed: str) -> None:
    assert screen(["2", "123 456", typed], SmallLedger()).text.startswith("Pay KES 1,000.00 to Mama Mboga 123456?")
