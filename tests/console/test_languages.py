"""The console's catalogues are complete and compiled, and a browser gets the language that it asks for."""

import string

import pytest

from console.languages import DOMAIN, LANGUAGES, Sentence, chosen, say
from tests.ussd_edge.catalogue_sources import CONSOLE, compiled, extracted, po_file, stored

TRANSLATED = [language for language, _ in CONSOLE]
HOW = "`python -m tests.ussd_edge.catalogue_sources` brings it up to date"


@pytest.fixture(scope="module")
def sentences():
    return {message.id for message in extracted("sw", DOMAIN) if message.id}


def fields(text):
    return {tuple(field) for _, *field in string.Formatter().parse(text) if field[0] is not None}


def faults(catalogue, sentences):
    messages = {message.id: message for message in catalogue if message.id}
    found = {
        "missing": sentences - messages.keys(),
        "left over": (messages.keys() - sentences) | catalogue.obsolete.keys(),
        "untranslated": {one.id for one in messages.values() if one.fuzzy or not one.string},
        "other fields": {one.id for one in messages.values() if one.string and fields(one.string) != fields(one.id)},
    }
    return {fault: which for fault, which in found.items() if which}


@pytest.mark.parametrize("language", TRANSLATED)
def test_a_catalogue_is_complete_and_fresh(language, sentences):
    catalogue = stored(language, DOMAIN)
    assert faults(catalogue, sentences) == {}, HOW
    assert po_file(language, DOMAIN).with_suffix(".mo").read_bytes() == compiled(catalogue), HOW


def test_each_kind_of_fault_is_found(sentences):
    assert {*TRANSLATED, "en"} == LANGUAGES.keys()
    catalogue = stored("sw", DOMAIN)
    before = faults(catalogue, sentences)
    del catalogue["Log out"]
    catalogue.add("Gone.", "Imeenda.")
    catalogue["The passwords do not match."].string = ""
    catalogue["Welcome, {name}"].string = "Karibu, {jina}"
    assert {fault: which - before.get(fault, set()) for fault, which in faults(catalogue, sentences).items()} == {
        "missing": {"Log out"}, "left over": {"Gone."}, "untranslated": {"The passwords do not match."},
        "other fields": {"Welcome, {name}"},
    }  # fmt: skip
    assert compiled(catalogue) != po_file("sw", DOMAIN).with_suffix(".mo").read_bytes()


@pytest.mark.parametrize(
    ("cookie", "accepted", "language"),
    [("", "", "en"), ("sw", "fr", "sw"), ("../x", "de, FR-cd;q=0.8, en;q=0.5", "fr"), ("yo", "*,;", "en")],
)
def test_the_cookie_chooses_and_then_the_browser(cookie, accepted, language):
    assert chosen(cookie, accepted) == language


def test_a_value_is_never_taken_for_a_sentence():
    assert say("en", Sentence("Welcome, {name}", {"name": "{name.x}"})) == "Welcome, {name.x}"
    assert say("fr", "") == ""  # gettext would give the catalogue's header


def test_a_page_is_in_the_chosen_language(served):
    client = served.client()
    said = client.post("/language", language="fr", page="/login")
    assert ('lang="fr">' in client.last.text, say("fr", "Log in") in said, "Log in" in said) == (True, True, False)


def test_no_catalogue_holds_the_text_of_another_language():
    swahili, french = stored("sw", DOMAIN), stored("fr", DOMAIN)
    assert [one.id for one in french if one.id and one.id != one.string == swahili[one.id].string] == []
