"""The operator's own layout, languages and brand, on screens and in SMS."""

from __future__ import annotations

import re
import tomllib
from itertools import combinations
from pathlib import Path

import pytest

from cluster.profile.reading import PRODUCTS, TARIFF_TABLES
from kibubu_shared.process.config import ConfigError
from tests.service.one_node import PIN
from tests.ussd_edge.catalogue_sources import CATALOGUES, stored
from tests.ussd_edge.edge import SharedStore
from tests.ussd_edge.phone import KES, SmallLedger
from tests.ussd_edge.sms.events import WORDS_OF, event
from tests.ussd_edge.sms.test_config import FILE, GOOD, written
from tests.ussd_edge.sms.test_one_sms import every_event
from tests.ussd_edge.test_rails import typed
from tests.ussd_edge.wires import WIRES, AfricasTalking, Arkesel, Hubtel
from ussd_edge.catalogues import load_words
from ussd_edge.menu import journeys, texts
from ussd_edge.menu.answers import Answer, Institution, Profile, Rails
from ussd_edge.menu.asks import AskProfile, AskRails
from ussd_edge.menu.journeys import Journey
from ussd_edge.menu.layouts import CLASSIC, RELEASED, with_all_below
from ussd_edge.menu.session import run_menu
from ussd_edge.menu.state import Phone
from ussd_edge.menu_config import check_menu
from ussd_edge.sms.config import load_config
from ussd_edge.sms.formatting import SmsFormatters, Style
from ussd_edge.sms.messages import messages_of

BRAND = "Acme Mobile Cash Ltd"  # the longest
ONE = (Institution("a", "A"),)
EVERYTHING = Rails(True, ONE, ONE, ONE, frozenset({"savings", "overdraft", "standing_orders"}))
CUSTOMER = Profile(is_known=True, is_agent=False, is_business=False)
JOURNEYS = {one for one in with_all_below(CLASSIC.home) if isinstance(one, Journey)}


def layout_of(text="", brand=BRAND):
    return check_menu({"menu_numbering": "standard"} | tomllib.loads(text), brand)


MANUAL = (Path(__file__).parents[2] / "docs/operate/menu.md").read_text()
STANDARD, OWN = layout_of(), layout_of(re.findall(r"```toml\n(.*?)```", MANUAL, re.DOTALL)[0])


def shown(layout, *inputs, language="en", rails=EVERYTHING, profile=CUSTOMER, size=182):
    asking, answer = run_menu(inputs, Phone("254712000001", load_words(KES, layout=layout), language, size)), None
    try:
        while ask := asking.send(answer):
            is_hint = isinstance(ask, AskRails | AskProfile)
            answer = Answer("ok", rails=rails, profile=profile) if is_hint else SmallLedger()(ask)
    except StopIteration as stop:
        return stop.value.text


def reached(layout, keys):
    place = layout.place_of((layout.positions[keys[0]], *keys[1:]))
    return place.node, place.given


@pytest.mark.parametrize("language", texts.LANGUAGES)
def test_standard_main_menu_is_one_screen_with_consecutive_keys(language, as_operator):
    as_operator(brand="Acme Cash")
    title, *lines = shown(STANDARD, language=language, size=160).split("\n")
    assert (title, [line.split()[0] for line in lines]) == ("Acme Cash", [*"12345670"])


def test_own_layout_has_its_titles_and_languages():
    assert "\n2 Commerces\n" in shown(OWN, language="fr")
    assert shown(OWN, "2").startswith("Shops\n1 Pay till\n2 Pay bill\n0 Back")
    assert re.search("from the list.\nChoose a language\n1 Fran.ais\n2 English\n0", shown(OWN, "91", "3"))
    assert shown(OWN, "91", "1") == shown(OWN, language="fr")
    assert "Language" not in shown(layout_of('languages = ["en"]'), "5")


@pytest.mark.parametrize("layout", [STANDARD, OWN, layout_of('menu.main = ["help"]'), *RELEASED.values()])
def test_every_layout_reaches_every_journey(layout):
    assert all(reached(layout, layout.keys_to(one)) == (one, ()) for one in JOURNEYS)


@pytest.mark.parametrize("own", ["", 'menu.main = ["savings", "agent", "language", "send_money"]'])
def test_customers_keys_are_consecutive_for_any_products(own):
    def check(layout, rails, *path):
        if isinstance(reached(layout, path)[0] if path else None, Journey):
            return
        keys = re.findall(r"^([1-9]\d?) ", shown(layout, *path, rails=rails, size=400), re.MULTILINE)
        assert keys == [*"123456789"][: len(keys) or 1], (rails, path)
        for key in keys:
            check(layout, rails, *path, key)

    for products in (some for count in (0, 1, 2, 9, 10) for some in combinations(PRODUCTS, count)):
        closed = frozenset(one for name in TARIFF_TABLES.keys() - products for one in TARIFF_TABLES[name])
        rails = Rails(True, ONE, ONE, ONE, EVERYTHING.products.intersection(products), closed=closed)
        check(layout_of(f'languages = ["en"]\nlaunch_products = {[*products]}\n{own}'), rails)


def test_hidden_items_move_no_key():
    everybody = set(shown(STANDARD, profile=Profile()).split("\n"))
    few = Rails(closed=frozenset({"cash_out", "remittance", "send_to_unregistered", "redeem_voucher"}))
    gone = everybody - set(shown(STANDARD, rails=few).split("\n"))
    assert gone == {"2 Withdraw cash", "6 Other transfers", "7 Save and borrow", "8 Agent", "9 Business"}
    assert all("not available" in shown(STANDARD, key, rails=few) for key in "267")
    stranger = shown(STANDARD, profile=Profile(is_known=True, has_account=False, may_register=True))
    assert "91 Language\n92 Report lost phone\n93 Find an agent\n94 Register" in stranger


@pytest.mark.parametrize(("text", "error"), [
    ('menu.main = ["sned"]', "menu.main: 'sned' is unknown"),
    ('menu.main = ["help", "help"]', "menu.main: must not have 'help' twice"),
    ("menu.main = []", "menu.main: must be a list"),
    ('menu.mian = ["help"]', "menu.mian: unknown"),
    ('menu.groups.pay.items = ["pay"]', "menu.groups.pay.items: groups must not contain themselves"),
    ('menu.groups.x.items = ["help"]', "menu.groups.x: must be listed"),
    ('menu.groups.help.items = ["balance"]', "menu.groups.help: must not have the name of an item"),
    ('menu.main = ["x"]\nmenu.groups.x.title.en = "X"', "menu.groups.x.items: missing"),
    ('menu.main = ["x"]\nmenu.groups.x = {title.en = "X", items = ["help"]}', "x.title: missing for the language sw"),
    ('menu.groups.pay.title.de = "Zahlen"', "title.de: must be one of"),
    ('menu.groups.pay.title.en = "A\\n2 B"', "title.en: must be 1 to 30"),
    ('menu.groups.pay.title.en = "A {care}"', "title.en: must be 1 to 30"),
    ('menu.groups.pay.title.en = "支付"', "title.en: must have only characters"),
    ('languages = ["en", "de"]', "languages[1]: must be one of"),
    ('menu_numbering = "classic"\nmenu.main = ["help"]', "menu: needs menu_numbering"),
])  # fmt: skip
def test_wrong_menu_names_the_field_and_the_rule(text, error):
    with pytest.raises(ConfigError, match=re.escape(error)):
        layout_of(text)


def test_menu_must_fit_with_the_brand_in_each_offered_language(as_operator):
    text = f'menu.groups.pay.title.fr = "{"P" * 30}"\nmenu.groups.my_account.title.fr = "{"C" * 20}"\n'
    as_operator(brand="A")
    longest = "A" * (183 - len(shown(layout_of(text, "A"), language="fr")))
    layout_of(text, longest)
    layout_of(text + 'languages = ["en"]', longest + "A")
    with pytest.raises(ConfigError, match=r"menu\.main: must fit .* has 183 in the language fr"):
        layout_of(text, longest + "A")


def test_screens_name_the_layouts_menus():
    locked = Profile(is_known=True, is_pin_locked=True, resets_by_id=True)
    assert "Or: My account, Security, Forgot PIN." in shown(STANDARD, profile=locked)
    assert "See Other services / Forgot PIN." in shown(layout_of('menu.main = ["help", "forgot_pin"]'), "1")
    assert not [one.id for one in stored("sw") if "My account" in one.id and one.id != "My account"]
    assert STANDARD.poster_keys() == {"till_key": [4, 2], "paybill_key": [4, 1], "agent_key": [2]}


def test_outbox_reads_the_brand_languages_and_layout(tmp_path, as_operator):
    own = 'operator.brand = "Acme"\nlanguages = ["fr", "en"]\nmenu_numbering = "standard"'
    style = load_config(written(tmp_path, GOOD.replace('brand = "PESA"', own) + FILE)).settings.style
    assert (style.brand, style.default_language, style.layout.keys_to(journeys.PAY_TILL)) == ("Acme", "fr", ("4", "2"))


def every_sms(layout, language="en"):
    writers = SmsFormatters(WORDS_OF, Style(default_language=language, service_code="*384#", layout=layout))
    return "\n".join(sms.text for one in every_event() for sms in messages_of(one, writers))


def test_codes_in_sms_lead_to_the_same_journeys_in_every_layout():
    classic, *others = (
        [reached(layout, code.split("*")) for code in re.findall(r"\*384\*([0-9*]+)#", every_sms(layout))]
        for layout in (*RELEASED.values(), STANDARD, OWN)
    )
    assert (journeys.PAY_A_REQUEST, ("417",)) in classic
    assert others == [classic] * 3


def test_no_text_has_the_projects_name(as_operator):
    as_operator(brand=BRAND)
    assert not [
        one.id for each in CATALOGUES for one in stored(*each) if one.id and "kibubu" in f"{one.id}{one.string}".lower()
    ]
    sentences = [one.id for one in stored("sw") if one.id and isinstance(one.id, str)]
    for language, words in load_words(KES, layout=STANDARD).items():
        for text in (" ".join(map(words, sentences)), every_sms(STANDARD, language)):
            assert BRAND in text
            assert not re.search(r"(?i)kibubu|\{brand|_menu\}|\{forgot", text)


async def test_no_gateway_or_simulated_phone_has_the_projects_name(streets, as_operator):
    as_operator(brand=BRAND)
    bodies = []

    async def keep(response):
        bodies.append((await response.aread()).lower().replace(b'"userid": "kibubu"', b""))  # echoes the request

    async with streets.edge(layout=STANDARD, browser_phone=True) as edge:
        edge.event_hooks["response"].append(keep)
        for wire in WIRES:
            assert (await wire().dial(edge)).text.startswith(BRAND)
        for name in ("", "phone.js", "gateways.js", "settings.json"):
            (await edge.get(f"/phone/{name}")).raise_for_status()
    assert bodies
    assert not [body for body in bodies if b"kibubu" in body]


async def test_language_that_is_no_longer_offered_gives_way_to_the_default(streets):
    store = SharedStore()
    async with streets.edge(store) as edge:
        await AfricasTalking().journey(edge, "6", "2")
    async with streets.edge(store, layout=OWN, default_language="fr") as edge:
        assert "Commerces" in (await AfricasTalking(session="b").dial(edge)).text
    writers = SmsFormatters(WORDS_OF, Style(default_language="fr", layout=OWN))
    assert messages_of(event(payer_language="sw"), writers) == messages_of(event(payer_language="fr"), writers)


async def test_readme_example_pays_in_the_standard_layout(streets):
    async with streets.edge(layout=STANDARD) as edge:
        assert (await AfricasTalking().journey(edge, "1*0712000002*500*2468")).text.startswith("Sent KES 500.00")


@pytest.mark.parametrize("wire", [AfricasTalking, Arkesel, Hubtel])
async def test_session_does_not_continue_in_another_layout(streets, wire):
    """The same keys would buy a voucher instead of airtime."""
    store, phone, before = SharedStore(), wire(), streets.balance("wanjiku")
    other = layout_of(
        'menu.main = ["help", "balance", "vouchers"]\nmenu.groups.vouchers.items = ["help", "send_voucher"]'
    )
    async with streets.edge(store, layout=STANDARD) as old, streets.edge(store, layout=other) as new:
        assert "airtime" in (await typed(streets, old, phone, "3", "2", "0712000099", "500")).text
        assert (await typed(streets, new, phone, PIN, dials=False)).text == texts.LOST
        assert "\n99 " not in (await wire(session="next").dial(new)).text
    assert streets.balance("wanjiku") == before


@pytest.mark.parametrize(("printed", "form"), [
    ("GHA-123456789-0", "GHA[0-9]{10}"), ("19901231-14101-00001-23", "[0-9]{20}"), ("CM90012100ABCD", "C[MF].{12}"),
    ("1.751.1990.01234", "[0-9]{13}"),
])  # fmt: skip
async def test_other_countries_ids_register_and_set_the_first_pin(streets, printed, form):
    streets.town.offer_registration()
    body = f'currency = "KES"\ntier_by_id.national_id = 1\nid_forms.national_id = "{form}"'.encode()
    streets.town.node.command(put_document={"kind": "customers", "key": "KES", "body": body, "author": "amina"})
    async with streets.edge(layout=STANDARD) as edge:
        agent, new = AfricasTalking("254711000001"), AfricasTalking("254722000001", "b")
        assert printed in (await agent.journey(edge, "8", "4", "0722000001", "Ama Mensah", printed, "31121990")).text
        assert "Registered" in (await agent.type(edge, PIN)).text
        assert "is open" in (await new.journey(edge, re.sub("[.-]", "", printed).lower(), "7391", "7391")).text
