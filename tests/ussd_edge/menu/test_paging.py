"""Every screen fits its gateway, in every language: each word is on one page, each page says what to press."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from kibubu.payments.v1.payments_pb2 import RecentPayment, WaitingVoucher
from msgspec.structs import replace

from tests.ussd_edge.phone import CUSTOMER, KES, PIN, RECEIPT, Memory, screen
from ussd_edge.catalogues import load_words
from ussd_edge.limits import SCREEN_SEPTETS_MIN
from ussd_edge.menu import texts
from ussd_edge.menu.answers import Answer, ListItem
from ussd_edge.menu.asks import Ask, AskBalance, AskPay
from ussd_edge.menu.marks import Input
from ussd_edge.menu.paging import View, pages
from ussd_edge.menu.quoting import OF_AMOUNT
from ussd_edge.menu.refusals import REFUSED
from ussd_edge.septets import SCREEN_SEPTETS_MAX, length

KEYS = ("0 Back", "00 Home")
WORDS_OF = load_words(KES, "+2548007200000")
WORD = st.text(alphabet="abcé€^.", min_size=1, max_size=24)
LINES = st.lists(st.lists(WORD, min_size=1, max_size=12).map(" ".join), max_size=12)
MOST, MOST_TYPED, NAME, NUMBER = 99_999_999_999, "999999999.99", "Wolfeschlegelsteinhausenbergerdorff", "+2348031234567"
LONGEST_LINE = RecentPayment(amount_minor=-MOST, other_name=NAME, waits=True)
FULLEST = Answer(
    "ok", NAME, 9_999_999_999, MOST, MOST // 2, 2, "8Q4ZK1N0WT", (LONGEST_LINE,) * 5, MOST,
    "012345", (ListItem(999, NAME, MOST, True, receipt=RECEIPT, until_ns=1),) * 10, gets_minor=MOST,
    rate="0.000123456789", earlier_ns=1, commission_minor=MOST,
    vouchers=(WaitingVoucher(payee_msisdn=NUMBER, amount_minor=MOST, secret="012345"),) * 10,
)  # fmt: skip
TO_THE_PIN = [
    *((*keys.split(), NUMBER, MOST_TYPED) for keys in ("1", "2", "4 2", "7", "10 1", "10 2", "11 1", "11 3", "12")),
    ("3", "8888888", "W" * 20, MOST_TYPED), ("8", "0712000009", MOST_TYPED), ("11", "2", RECEIPT, MOST_TYPED),
    ("10", "3", RECEIPT, "012345"), ("9", "3", "99999"), ("9", "2", RECEIPT), ("9", "6", NUMBER), ("5",), ("9", "1"),
    ("9", "9"),
]  # fmt: skip
each_language = pytest.mark.parametrize("language", list(WORDS_OF))


@given(LINES, st.integers(SCREEN_SEPTETS_MIN, SCREEN_SEPTETS_MAX))
def test_every_word_is_on_one_page_and_every_page_fits(lines: list[str], septets_max: int) -> None:
    found = pages(View(tuple(lines), KEYS, "Choose"), "More", septets_max)
    assert all(length(page) <= septets_max for page in found)
    assert all(page.endswith("\n98 More\nChoose\n0 Back\n00 Home") for page in found[:-1])
    assert found[-1].removesuffix("\n00 Home").endswith("Choose\n0 Back")
    bodies = [page.partition("Choose")[0].replace("98 More", "") for page in found]
    assert " ".join(bodies).split() == " ".join(lines).split()
    assert all(body.strip() for body in bodies) or not lines


@pytest.mark.parametrize(("more", "count"), [(0, 1), (1, 2)])
def test_a_full_screen_and_one_septet_more(more: int, count: int) -> None:
    assert len(pages(View(("a" * 59, "b" * (60 + more))), "More", 120)) == count


def test_a_footer_that_leaves_no_room_is_a_mistake() -> None:
    with pytest.raises(ValueError, match="no room"):
        pages(View(("1 aaaaaaaa", "2 bbbbbbbb"), ("x" * 170,)), "More", 182)


def read_to_the_end(inputs: tuple[Input, ...], answer: Answer, language: str, septets_max: int) -> set[str]:
    """The words of all its pages, but for the keys that always work. A PIN is tried once."""
    words, memory, lines, tries = WORDS_OF[language], Memory(), [], []
    more = f"98 {words(texts.MORE)}"

    def ledger(ask: Ask) -> Answer:
        tries.append(isinstance(ask, AskPay | AskBalance))
        return answer

    while True:
        shown = screen(inputs, ledger, words_of=WORDS_OF, language=language, memory=memory, septets_max=septets_max)
        assert length(shown.text) <= septets_max
        assert sum(tries) <= 1
        lines += shown.text.split("\n")
        if more not in shown.text:
            return {word for line in lines if line not in (more, *words.back) for word in line.split()}
        assert not shown.ends
        inputs = (*shown.path, "98")


def assert_nothing_is_cut(inputs: tuple[str, ...], answer: Answer, language: str) -> None:
    whole = read_to_the_end(inputs, answer, language, 10_000)
    assert read_to_the_end(inputs, answer, language, SCREEN_SEPTETS_MIN) == whole, (inputs, answer.status)


@each_language
def test_the_fullest_screens_are_whole_on_the_smallest_gateway(language: str) -> None:
    on_the_way = {inputs[:count] for inputs in TO_THE_PIN for count in range(len(inputs) + 1)} | {("6",), ("15",)}
    for inputs in (*on_the_way, *((*one, "!") for one in on_the_way), *((*one, PIN) for one in TO_THE_PIN)):
        assert_nothing_is_cut(inputs, FULLEST, language)


@each_language
def test_so_is_every_refusal_and_question(language: str) -> None:
    send = ("1", "0712000002", "250000")
    for status in REFUSED:
        answer = Answer(status, limit_minor=50_000_000, left_minor=12_345_600, has_minor=12_345_600)
        assert_nothing_is_cut(send, answer, language)
        if status == "insufficient_funds" or status not in OF_AMOUNT:  # the others are told before the PIN
            assert_nothing_is_cut((*send, PIN), answer, language)
    for question in range(1, 5):
        assert_nothing_is_cut((*send, PIN, "!"), Answer("payment_challenged", question=question), language)


@each_language
def test_where_98_is_an_amount_what_is_possible_outlasts_the_reason(language: str) -> None:
    answer = Answer("month_limit_exceeded", limit_minor=MOST, left_minor=MOST - 1)
    assert f"{KES.plain(MOST - 1)}" in " ".join(read_to_the_end(TO_THE_PIN[0], answer, language, SCREEN_SEPTETS_MIN))


@each_language
def test_what_is_said_without_a_session_needs_no_second_page(language: str) -> None:
    for sentence in (
        texts.LOST, texts.BUSY, texts.BROKEN, texts.TOO_OFTEN, texts.TOO_LONG, texts.NOT_IN_USE, texts.PIN_DIALLED,
        texts.NOT_KNOWN, texts.NOT_TAKEN, texts.NOT_KNOWN_YET, texts.STOP_UNKNOWN,
    ):  # fmt: skip
        assert length(WORDS_OF[language](sentence)) <= SCREEN_SEPTETS_MIN, sentence


@each_language
@pytest.mark.parametrize("role", [{}, {"is_agent": True}, {"is_business": True}], ids=["customer", "agent", "shop"])
def test_withdraw_is_on_the_first_page(language: str, role: dict[str, bool]) -> None:
    first = screen(
        (), lambda _: FULLEST, words_of=WORDS_OF, language=language, profile=replace(CUSTOMER, **role),
        septets_max=SCREEN_SEPTETS_MIN,
    )  # fmt: skip
    assert f"\n7 {WORDS_OF[language]('Withdraw cash')}\n" in first.text
