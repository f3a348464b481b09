"""Random journeys of a customer, an agent and a business over all menus, in six languages, on the real ledger: no
screen is too long, nothing raises, and after every screen the books balance."""

from __future__ import annotations

import asyncio
import tempfile
from pathlib import Path

import numpy as np
import pytest
from hypothesis import HealthCheck, event, example, given, settings
from hypothesis import strategies as st

from node.ledger.columns import Column
from tests.service.one_node import PIN
from tests.ussd_edge.phone import KES
from tests.ussd_edge.town import Town
from ussd_edge.catalogues import load_words
from ussd_edge.ledger import Deadlines, LedgerAnswers
from ussd_edge.ledger.caches import InstitutionCache, PhoneReader
from ussd_edge.menu.paging import Screen
from ussd_edge.menu.session import run_menu
from ussd_edge.menu.state import Phone
from ussd_edge.septets import SCREEN_SEPTETS_MAX, length
from ussd_edge.sessions import Origin, Sealer
from ussd_edge.store import EmbeddedStore, records_in

WORDS_OF = load_words(KES)
CUSTOMER, AGENT, SHOP = "254712000001", "254711000001", "254711000009"
PHONES = {"customer": CUSTOMER, "agent": AGENT, "business": SHOP, "another customer": "254712000002"}


class Lives(Town):
    """Several phones, each in a session of its own, on one ledger."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.store, self.sealer = EmbeddedStore(), Sealer(b"k" * 32)
        self.receipts, self.secrets = ["UK55F7AQHX"], ["012345"]

    async def shows(self, who: str, session: int, inputs: list[str], language: str) -> Screen:
        origin = Origin("test", f"{who}.{session}")
        records = records_in(self.store, self.sealer, lambda: 1)
        institutions = InstitutionCache(self.client, "KES")
        await institutions.refresh()
        answers = LedgerAnswers(
            PhoneReader(self.client, PHONES[who], "KES"), records, origin, Deadlines(), institutions
        )
        conversation = run_menu(tuple(inputs), Phone(PHONES[who], WORDS_OF, language))
        try:
            ask = next(conversation)
            while True:
                answer = await answers.answer(ask, asyncio.get_running_loop().time() + 60)
                self.receipts += [answer.receipt] if answer.receipt else []
                self.secrets += [answer.secret] if answer.secret else []
                ask = conversation.send(answer)
        except StopIteration as stop:
            screen: Screen = stop.value
            return screen


PAYEES = st.sampled_from(
    ["0712000002", "+254 712 000 002", "254712000001", "0712-000-003", "0712000099", "+256772000001", "0799", "٠٧١٢"]
)
AMOUNTS = st.sampled_from(
    ["100", "500.50", " 250 ", "1", "0.01", "1000000", "1,000", "KES 5", "5 0", "-5", "1e3", "abc", "500.555", "９"]
)
PINS = st.sampled_from([PIN, PIN, PIN, PIN, "1111", "12", "24680"])
NUMBERS = st.sampled_from(["123456", "888880", "20001", "20002", "99999", "12"])
KNOWN = st.sampled_from(["<receipt>", "<receipt>", "<secret>", "ACC 9", "UK55F7AQHX", "000000"])
JOURNEYS = st.one_of(
    st.tuples(st.just("1"), PAYEES, AMOUNTS, PINS),
    st.tuples(st.just("2"), NUMBERS, AMOUNTS, PINS),
    st.tuples(st.just("3"), NUMBERS, KNOWN, AMOUNTS, PINS),
    st.tuples(st.just("4"), st.just("1"), AMOUNTS, PINS),
    st.tuples(st.just("4"), st.just("2"), PAYEES, AMOUNTS, PINS),
    st.tuples(st.just("5"), PINS),
    st.tuples(st.just("7"), NUMBERS, AMOUNTS, PINS),
    st.tuples(st.just("8"), PAYEES, AMOUNTS, PINS),
    st.tuples(st.just("9"), st.just("1"), PINS),
    st.tuples(st.just("9"), st.just("2"), KNOWN, PINS),
    st.tuples(st.just("9"), st.sampled_from(["3", "4"]), st.sampled_from(["1", "2", "77"]), st.just("1"), PINS),
    st.tuples(st.just("9"), st.just("3"), st.sampled_from(["1", "2"]), PINS),
    st.tuples(st.just("10"), st.just("1"), PAYEES, AMOUNTS, PINS),
    st.tuples(st.just("10"), st.just("2"), NUMBERS, AMOUNTS, PINS),
    st.tuples(st.just("10"), st.just("3"), KNOWN, KNOWN, PINS),
    st.tuples(st.just("11"), st.just("1"), PAYEES, AMOUNTS, PINS),
    st.tuples(st.just("11"), st.just("2"), KNOWN, AMOUNTS, PINS),
    st.tuples(st.just("11"), st.just("3"), PAYEES, AMOUNTS, st.just("1")),
    st.tuples(st.just("12"), PAYEES, AMOUNTS, PINS),
    st.tuples(st.just("12"), st.just("+256772000001"), st.just("100"), PINS, PINS),
)
LOST = st.lists(st.one_of(st.sampled_from(["0", "00", "98", "1", "12", PIN, ""]), st.text(max_size=70)), max_size=8)
TYPED = st.one_of(JOURNEYS.map(list), LOST, st.tuples(LOST, JOURNEYS).map(lambda pair: [*pair[0], "00", *pair[1]]))
LIVES = st.lists(
    st.tuples(st.sampled_from(list(PHONES)), st.integers(0, 5), TYPED, st.sampled_from(list(WORDS_OF))),
    min_size=3, max_size=10,
)  # fmt: skip


@settings(max_examples=40, deadline=None, derandomize=True, suppress_health_check=[HealthCheck.too_slow])
@given(LIVES)
@example(  # a session number comes again with another order abroad
    [("customer", 0, ["12", "+256772000001", "100"], "en"), ("customer", 0, ["12", "+256772000001", "500.50"], "en")]
)
def test_any_life_with_a_phone_leaves_the_books_balanced(lives: list[tuple[str, int, list[str], str]]) -> None:
    async def live(folder: Path) -> None:
        town = Lives(folder)
        try:
            for who, session, typed, language in lives:
                await _session(town, who, session, typed, language)
        finally:
            town.node.store.close()

    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(live(Path(folder)))


async def _session(town: Lives, who: str, session: int, typed: list[str], language: str) -> None:
    """Key by key, as a gateway that sends all inputs each time; the last screen once more, which changes nothing."""
    known = {"<receipt>": town.receipts[-1], "<secret>": town.secrets[-1]}
    inputs = [known.get(one, one) for one in typed]
    for count in range(len(inputs) + 1):
        screen = await town.shows(who, session, inputs[:count], language)
        assert screen.text == screen.fitted
        assert length(screen.fitted) <= SCREEN_SEPTETS_MAX
        town.check()
        if screen.ends:
            event(f"{who}: {screen.outcome}")
            before = town.node.store.columns[: town.node.store.accounts_total + 1].copy()
            again = await town.shows(who, session, inputs[:count], language)
            assert again.ends
            now = town.node.store.columns[: town.node.store.accounts_total + 1]
            assert bool(np.array_equal(before[:, Column.DEBITS_POSTED], now[:, Column.DEBITS_POSTED]))
            return


@pytest.mark.parametrize("language", list(WORDS_OF))
async def test_every_role_gets_something_done(tmp_path: Path, language: str) -> None:
    """A canary: were the lives above all refused, they would prove nothing."""
    town = Lives(tmp_path)
    done = [
        ("agent", ["10", "1", "0712000002", "100", PIN]), ("customer", ["7", "20001", "500", PIN]),
        ("business", ["11", "3", "0712000001", "100", PIN]), ("customer", ["9", "3", "1", PIN]),
        ("customer", ["12", "+256772000001", "100", PIN]), ("business", ["11", "1", "0712000002", "50", PIN]),
    ]  # fmt: skip
    try:
        for number, (who, inputs) in enumerate(done):
            await town.shows(who, number, inputs[:-1], language)
            screen = await town.shows(who, number, inputs, language)
            assert screen.outcome == "ok", screen.text
            town.check()
    finally:
        town.node.store.close()
