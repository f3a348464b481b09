"""Each sample, and the manual's country without one, serves a new customer on real processes."""

from __future__ import annotations

import itertools
import json
import re
import shlex

import httpx
import pytest
from pypdf import PdfReader

from cluster.operations import lifecycle
from cluster.profile.files import profile_of_home
from cluster.setup.demo import AGENTS, CUSTOMERS, DEMO_PIN, local_minor, local_phone, local_units
from kibubu_client.currencies import CURRENCIES
from kibubu_client.phones import national
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.layout import EDGE, PROJECT_ROOT, Layout, free_port_base
from tests.cluster.command import kibubu, result_of
from tests.cluster.phone import balance_minor, dial, wait_for
from tests.turns import in_turns
from ussd_edge.catalogues import MENU_DOMAIN, load_catalogue

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(400)]
MANUAL = (PROJECT_ROOT / "docs/operate/profile.md").read_text(encoding="utf-8")
PIN = "7391"
ON_PAPER = {
    "en": ("Acme Cash statement", "Closing balance", "Receipt", "Money sent"),
    "sw": ("Taarifa ya Acme Cash", "Salio la mwisho", "Risiti", "Pesa zilizotumwa"),
    "fr": ("Relevé Acme Cash", "Solde final", "Reçu", "Argent envoyé"),
}


@pytest.fixture
def layout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    yield (made := Layout(home=tmp_path / "home", port_base=free_port_base()))
    lifecycle.down(made, lambda _: None)


# The charges are those of the send and the bill, with taxes, worked out by hand from each tariff.
COUNTRIES = [
    ("KE", "en", "23456789", 700 + 500),
    ("TZ", "sw", "19901231-12345-00001-23", 4_000),
    ("UG", "en", "CF90012345ABCD", 500),
    ("GH", "en", "GHA-123456789-0", 15),
    ("NG", "en", "01234567890", 1_000 + 75),
    ("SN", "fr", "2 751 1990 01234", 10 + 5),
]
ETHIOPIA = ("ET", "en", "123456789012", 240)  # It runs on every turn, because it also checks a refused profile.


@pytest.mark.parametrize(("country", "language", "id_number", "charges_minor"), [*in_turns(COUNTRIES), ETHIOPIA])
def test_from_init_to_a_statement(layout, monkeypatch, country, language, id_number, charges_minor):
    documented = re.search(rf"^kibubu (init --country {country} .*)", MANUAL, re.MULTILINE)
    kibubu(layout, *shlex.split(documented[1] if documented else f"init --country {country} --brand 'Acme Cash'"))
    started = kibubu(layout, "up", "--no-prometheus")
    assert "Acme Cash is up" in started
    assert "As a business" in started, started
    profile, sessions, seen = profile_of_home(layout), itertools.count(), []
    currency, amount = CURRENCIES[profile.operator.currency], local_units(200)
    phone, agent, friend = map(local_phone, ("254712000555", AGENTS[0].phone, CUSTOMERS[1].value))
    own, other = national(phone, currency.letters), national(friend, currency.letters)

    def session(msisdn, *inputs):
        name, code = f"s{next(sessions)}", profile.phone_settings["service_code"]
        seen.extend(dial(layout, msisdn, "*".join(map(str, inputs[:n])), name, code) for n in range(len(inputs) + 1))
        return seen[-1]

    def check_pdf(expected):
        kibubu(layout, "statement", own, "--for-customer", "--pdf", "own.pdf")
        text = " ".join(PdfReader("own.pdf").pages[0].extract_text().split())
        assert tuple(one for one in itertools.chain(*ON_PAPER.values()) if one in text) == ON_PAPER[expected], text

    def messages():
        return [json.loads(line)["text"] for line in layout.sms_file.read_text().splitlines() if phone in line]

    assert session(agent, 8, 4, own, "Awa Diop", 1, id_number, "31121990", DEMO_PIN).startswith("END"), seen
    assert session(phone, id_number, PIN, PIN).startswith("END"), seen[-6:]
    session(agent, 8, 1, own, local_units(2_000), DEMO_PIN)
    assert f"Acme Cash\n1 {load_catalogue(MENU_DOMAIN, language)('Send money')}\n2 " in session(phone)
    for keys in (1, other), (4, 2, 123456), (4, 1, 888880, "A1"), (3, 1):
        assert session(phone, *keys, amount, PIN).startswith("END"), seen[-6:]
    left_minor = local_minor(120_000) - charges_minor
    assert currency.plain(left_minor) in session(phone, 5, 1, PIN), seen[-30:]
    with operator_caller(layout) as caller:
        wait_for(lambda: balance_minor(caller, phone) == left_minor)  # The simulator has delivered the airtime.
    assert load_catalogue(MENU_DOMAIN, language)("Mini statement") in session(phone, 5)
    assert currency.plain(local_minor(20_000)) in session(phone, 5, 2, PIN)
    statement = kibubu(layout, "statement", own, "--for-customer")
    assert "Awa Diop" in statement
    check_pdf(language)
    for key, chosen in enumerate(profile.phone_settings["languages"][1:], 2):
        if chosen in ON_PAPER:
            session(phone, 91, key)
            check_pdf(chosen)
    wait_for(lambda: len(messages()) >= 7)
    login = re.sub(r"<[^>]*>", "", httpx.get(layout.console_url, follow_redirects=True).text)
    assert "Acme Cash" in login
    assert not [text for text in (*seen, *messages(), statement, login) if "kibubu" in text.lower()]

    with profile.path.open("a") as file:
        file.write(re.search(r"```toml\n(\[savings].*?)```", MANUAL, re.DOTALL)[1])
    profile.path.write_text(profile.path.read_text().replace('"airtime"', '"airtime", "savings", "overdraft"', 1))
    layout.config_file(EDGE).write_text(edited := layout.config_file(EDGE).read_text() + "# mine\n")
    monkeypatch.chdir(layout.home)
    again = kibubu(layout, "up", "--no-prometheus")
    assert ("launch_products" in started, "launch_products" in again) == (False, True)
    assert re.findall(r"(\w+): stored", again) == ["savings", "overdraft", "qr"]
    assert ("which you edited" in again, layout.config_file(EDGE).read_text()) == (True, edited)
    assert re.search(r"ok +registration .*\nok +payments ", judged := result_of(layout, "doctor").output), judged
    assert re.search("ok +protection ", judged), judged
    assert "has the profile's documents" in kibubu(layout, "profile", "apply", profile.path)
    if country == "ET":
        refused_profile_changes_nothing(layout, profile_of_home(layout))


def refused_profile_changes_nothing(layout, profile):
    def state():
        files = [*layout.home.glob("config/*"), *layout.home.glob("generated/*"), layout.profile_link]
        return {file: file.read_bytes() for file in files}, lifecycle.running(layout)

    def refusal(field, value):
        before, wrong = state(), profile.path.with_name("wrong.toml")
        wrong.write_text(re.sub(rf"(?m)^{field} = .*", f"{field} = {value}", profile.text.replace("Acme", "Other")))
        said = kibubu(layout, "up", "--no-prometheus", "--profile", wrong, fails=True)
        assert state() == before
        return said

    assert "time_zone: must keep" in refusal("time_zone", '"UTC+02:00"')
    assert "past terms are final" in refusal("effective_date", "2020-01-01")
    lifecycle.down(layout, print)
    assert "start n1" in refusal("effective_date", "2020-01-01")
