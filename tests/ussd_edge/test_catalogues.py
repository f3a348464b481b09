"""The six languages: complete, compiled, each sentence with the fields of the English one, each within a screen; and a
phone keeps the one that it chose."""

from __future__ import annotations

import string
from collections.abc import AsyncIterator
from pathlib import Path

import httpx
import pytest

from tests.ussd_edge.catalogue_sources import CATALOGUES, STATEMENTS, TRANSLATED, compiled, extracted, po_file, stored
from tests.ussd_edge.edge import PIN, Node, running_edge, running_node
from tests.ussd_edge.phone import ENGLISH, HOME, KES, SmallLedger, home, screen
from tests.ussd_edge.wires import WIRES, AfricasTalking, Arkesel, Hubtel
from ussd_edge.catalogues import MENU_DOMAIN, load_sentences, load_words
from ussd_edge.menu.answers import Answer
from ussd_edge.menu.asks import AskQuote
from ussd_edge.menu.texts import LANGUAGES
from ussd_edge.septets import fits, to_gsm

WORDS_OF = load_words(KES)
NUMBERS = {language: str(number) for number, language in enumerate(LANGUAGES, 1)}


def fields(text: str) -> set[str]:
    return {name for _, name, _, _ in string.Formatter().parse(text) if name not in (None, "brand")}


def texts_of(one: str | tuple[str, ...] | list[str]) -> list[str]:
    return [one] if isinstance(one, str) else list(one)


@pytest.mark.parametrize(("language", "domain"), CATALOGUES + STATEMENTS)
def test_a_catalogue_is_complete_and_fresh(language: str, domain: str) -> None:
    catalogue, source = stored(language, domain), extracted(language, domain)
    assert {str(message.id) for message in catalogue} == {str(message.id) for message in source}
    some = {
        MENU_DOMAIN: {"Back", "Home", "Exit", "More", "Fee {fee}."},
        "sms": {"To pay, dial {code}."},
        "statement": {"Voucher sent"},
    }[domain]
    assert some <= {str(message.id) for message in catalogue}
    assert not catalogue.obsolete
    for message in catalogue:
        assert not message.fuzzy
        if message.id:
            assert all(texts_of(message.string)), message.id
            for text in texts_of(message.string):
                assert fields(text) == fields(texts_of(message.id)[0]), message.id
    mo = po_file(language, domain).with_suffix(".mo").read_bytes()
    assert mo == compiled(catalogue), "`python -m tests.ussd_edge.catalogue_sources` compiles it anew"


def test_a_sentence_that_is_not_translated_or_not_compiled_is_found() -> None:
    catalogue = stored("sw")
    catalogue.add("A new sentence.")
    assert {str(message.id) for message in catalogue} != {str(message.id) for message in extracted("sw")}
    catalogue["Back"].string = "Nyuma"
    assert compiled(catalogue) != po_file("sw").with_suffix(".mo").read_bytes()


@pytest.mark.parametrize(("language", "domain"), CATALOGUES)
def test_every_sentence_fits_and_loses_no_letter(language: str, domain: str) -> None:
    """An accent that phones do not have is left out; a letter never becomes a question mark."""
    for message in stored(language, domain):
        for text in texts_of(message.string) if message.id else []:
            plain = to_gsm(text)
            assert fits(plain), text
            assert plain.count("?") == text.count("?"), text


def test_yoruba_reaches_the_phone_without_any_marks_and_french_with_those_that_gsm_has() -> None:
    for domain, words_of in ((MENU_DOMAIN, WORDS_OF), ("sms", load_sentences())):
        sentences = [message.id for message in stored("yo", domain) if message.id and isinstance(message.id, str)]
        assert all(words_of["yo"](sentence).isascii() for sentence in sentences)
        assert any("é" in words_of["fr"](sentence) for sentence in sentences)
    assert WORDS_OF["yo"].wrong_pin(2).isascii()


def test_what_does_not_fit_is_told() -> None:
    assert fits("a" * 182)
    assert not fits("a" * 183)
    assert not fits("€" * 92)
    assert fits("ẹ" * 80)
    assert not fits("a" * 80 + "ẹ")


@pytest.mark.parametrize("language", TRANSLATED)
def test_a_journey_in_each_language_has_no_english_in_it(language: str) -> None:
    ledger = SmallLedger()
    inputs = ["6", NUMBERS[language], "1", "0712000002", "500", "1111", PIN]
    shown = [screen(inputs[:count], ledger, words_of=WORDS_OF) for count in range(len(inputs) + 1)]
    assert shown[0].text == HOME
    assert shown[-1].outcome == "ok"
    assert {one.language for one in shown[2:]} == {language}
    english = {ENGLISH(str(message.id)) for message in extracted(language)}
    for one in shown[2:]:
        assert one.text not in english
        assert not any(word in one.text for word in ("Enter", "Send", "Sent", "Back", "Wrong", "Fee", "Balance"))


def test_a_language_does_not_change_what_is_paid() -> None:
    asks = []

    def ledger(ask: object) -> Answer:
        asks.append(ask)
        return Answer("ok", payee_name="Otieno") if isinstance(ask, AskQuote) else Answer("ok")

    for inputs in (["1", "0712000002", "500", PIN], ["6", "2", "1", "0712000002", "500", PIN]):
        assert screen(inputs, ledger, words_of=WORDS_OF).outcome == "ok"
    assert asks[0].order == asks[1].order  # type: ignore[attr-defined]


@pytest.fixture
async def edge(tmp_path: Path) -> AsyncIterator[httpx.AsyncClient]:
    async with running_node(tmp_path) as node, running_edge(tmp_path, node) as (_, client):
        yield client


@pytest.mark.parametrize("wire", WIRES, ids=lambda wire: wire.__name__)
async def test_a_phone_keeps_its_language(wire: type[AfricasTalking], edge: httpx.AsyncClient) -> None:
    assert (await wire().journey(edge, "6", "2")).text == home(wire.name, "sw")
    for other in (wire(session="s2"), Arkesel(session="s3"), Hubtel(session="s4")):
        assert (await other.dial(edge)).text == home(other.name, "sw")
    assert (await wire(session="s5", msisdn="254712000009").dial(edge)).text == home(wire.name)
    assert (
        "Tuma KES 500.00 kwa Otieno 0712000002? Ada KES 7.00."
        in (await wire(session="s6").journey(edge, "1", "0712000002", "500")).text
    )


async def test_the_ledger_keeps_the_choice_and_every_edge_reads_it(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        async with running_edge(tmp_path, node) as (_, client):
            await AfricasTalking().journey(client, "6", "3")
            stranger = AfricasTalking(session="s2", msisdn="254712000009")
            assert (await stranger.journey(client, "6", "2")).text == home("africastalking", "sw")
        assert node.languages == {"254712000001": "fr"}
        async with running_edge(tmp_path, node) as (_, client):  # with a store that knows nothing
            assert (await Arkesel().dial(client)).text == home("arkesel", "fr")
            assert (await Arkesel(session="s3", msisdn="254712000009").dial(client)).text == HOME


async def test_the_operator_says_which_language_is_the_first(tmp_path: Path) -> None:
    async with (
        running_node(tmp_path) as node,
        running_edge(tmp_path, node, default_language="fr") as (_, client),
    ):
        assert isinstance(node, Node)
        assert (await AfricasTalking().dial(client)).text == home("africastalking", "fr")
        assert "déjà" not in (await Arkesel().type(client, "1")).text
        assert (await Arkesel().type(client, "1")).text.startswith("La session est finie.")


@pytest.mark.parametrize(
    ("language", "misleading"),
    [
        ("sw", "Piga huduma|Itumie pesa|kutoka {name}|zimezuiwa|halikulipa|Siri mbaya|Lipa vocha|limeisha|zimetumwa"),
        ("fr", "Rappelez|faux|Cet essai|payer encore|a deviner|etre different"),
        ("pt", "Uma loja tem|Uma empresa tem|E mais| e demasiado|recetor|Ligue de novo|crédito"),
        ("ha", "kula da abokan|jarin"),
        ("yo", "yín|wó ìpè|Iye owó {balance}"),
    ],
    ids=["sw", "fr", "pt", "ha", "yo"],
)
def test_words_that_misled_stay_out_of_the_screens(language: str, misleading: str) -> None:
    said = " ".join(text for message in stored(language) for text in texts_of(message.string))
    assert [words for words in misleading.split("|") if words in said] == []
