"""`kibubu init` writes a valid profile, and a wrong one is refused with its line, field and rule."""

from __future__ import annotations

import re
import tomllib
from dataclasses import replace
from pathlib import Path

import pytest
import tomli_w

from cluster.profile import files
from cluster.profile.files import choose_profile, profile_of_home
from cluster.profile.reading import read_profile
from cluster.setup.config_files import prepare
from kibubu_shared.admin.layout import Layout
from node.check_documents import errors_in
from node.ledger.statuses import PaymentKind
from node.payments.tariff_changes import best_ring, circle_text
from node.payments.tariffs import tariff_of
from tests.cluster.command import kibubu

FILE = Path("profile.toml")


@pytest.fixture
def layout(tmp_path, monkeypatch):
    def in_this_process(profile, _say):
        return errors_in(files.document_bodies(profile))

    monkeypatch.setattr(files, "_document_errors", in_this_process)
    monkeypatch.chdir(tmp_path)
    return Layout(home=tmp_path / "home", port_base=23_000)


def init(layout, country, *more, fails=False):
    return kibubu(layout, "init", "--country", country, "--brand", "Acme Cash", *more, fails=fails)


@pytest.mark.parametrize("country", ["KE", "TZ", "UG", "GH", "NG", "SN", "CM", "ZM"])
def test_new_profile_is_valid_and_marked_and_pays_nobody_for_moving_money_in_a_circle(layout, country):
    init(layout, country)
    FILE.write_text(re.sub(r"(?m)^# (?=\w+_minor = )", "", FILE.read_text()))  # The examples are valid too.
    assert read_profile(FILE).documents["protection"]["wait_from_minor"]
    assert "no mistake found" in kibubu(layout, "profile", "check")
    assert f"# {'PLACEHOLDER' if country in ('CM', 'ZM') else 'SAMPLE'} prices" in FILE.read_text()
    tariff = tariff_of(tomli_w.dumps(read_profile(FILE).documents["tariff"]).encode(), country)
    assert (circle_text(tariff), best_ring(tariff).earned_minor) == ("", 0)
    # Many agents can each deposit the best-paid amount, and the customer can withdraw in the cheapest amounts.
    amounts = {*(int(1.05**n) for n in range(450)), *tariff.tables[PaymentKind.CASH_OUT].uppers_minor}
    deposit, withdrawal = (
        max((fee.commission_minor - fee.fee_minor) / minor for minor in amounts if (fee := tariff.fee(kind, minor)))
        for kind in (PaymentKind.CASH_IN, PaymentKind.CASH_OUT)
    )
    assert deposit + withdrawal < 0


def test_menu_table_works_where_the_new_profile_suggests_it(layout):
    init(layout, "CM")
    FILE.write_text(re.sub(r"(?m)^# (?=\[menu]|main = )", "", FILE.read_text()))
    assert "no mistake found" in kibubu(layout, "profile", "check")
    assert read_profile(FILE).phone_settings["menu"]["main"][0] == "send_money"


def test_english_defaults_are_marked_in_a_country_without_a_sample(layout):
    init(layout, "CM")
    assert re.findall(r"(?m)^(languages|unverified_mark) = .*PLACEHOLDER", FILE.read_text()) == [
        "languages",
        "unverified_mark",
    ]


def test_init_writes_nothing_for_a_wrong_option_and_never_overwrites(layout):
    assert "--country: must be" in init(layout, "XX", fails=True)
    assert "--reference-amount: missing" in init(layout, "ET", fails=True)
    assert "--service-code: must be" in init(layout, "GH", "--service-code", '1"', fails=True)
    assert not FILE.exists()
    FILE.write_text("mine")
    assert "exists already" in init(layout, "GH", fails=True)
    assert FILE.read_text() == "mine"


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ('"Acme Cash"', "Acme", "'brand = Acme': must be TOML"),
        ("Africa/Lagos", "Lagos", "time_zone: must be"),
        ("reference_amount", "reference", "reference: unknown"),
        ('"ha"', '"xx"', "languages[1]: must be one of"),
        ('"airtime"', '"savings"', "products: savings needs"),
        ("# customer_care", 'menu.main = ["sned"] #', "menu.main: 'sned' is unknown"),
        ("day = 200_000", "day = 0.5", "tier[1].day: must be whole NGN"),
        ("national_id = 2", "national_id = 9", "customers.tier_by_id.national_id: there is no tier 9"),
        ("default_tier = 1", "default_tier = 0", "customers.default_tier: must be"),
        ('name = "Sample"', 'currency = "KES"', "tariff.currency: must be NGN"),
        ("[5_001,", "\n[6_000,", "tariff.send_money.bands[1]"),
        ('"7.5"', '"700"', "tariff.taxes[0].percent: must be"),
        ("rules.currencies.NGN]", "rules]\ncap_minor = 1", "fraud_rules.cap_minor: needs a currency"),
        ("# wait_from_minor = ", "wait_from_minor = -", "protection.wait_from_minor: must be at least 0"),
        ("down_from_minor = ", "down_from_minor = -", "fraud_rules.currencies.NGN.sim_cool_down_from_minor: must be"),
        ("numbers = true", "numbers = 1", "statements.shorten_numbers: must be true or false"),
        ("[protection]", "[protection]\ncooling_days = 9", "protection.cooling_days: must be at most 6"),
        ("[protection]", '[protection]\nwait_h = "9"', "protection.wait_h: must be a whole number without quotes"),
        ('[[tier]]\nnumber = 1\nname = "Tier 1"', "[[tier]]", "tier[0].name: missing, must be a text"),
        (
            "reference_amount = ",
            'reference_amount = "5000" # ',
            "reference_amount: must be 1 to 100000000, is '5000'; remove the quotes",
        ),
        ("above_minor = ", "above_minor = -", "fraud_thresholds.currencies.NGN.two_person_above_minor: must be"),
    ],
)
def test_wrong_profile_changes_nothing_and_names_line_field_and_rule(layout, old, new, message):
    init(layout, "NG")
    before, _, after = FILE.read_text().partition(old)
    FILE.write_text(before + new + after)
    expected = f"Error: profile.toml: line {len((before + new).splitlines())}: {message}"
    assert kibubu(layout, "profile", "check", fails=True).startswith(expected)
    assert kibubu(layout, "up", "--no-prometheus", fails=True).startswith(expected)
    assert not layout.home.exists()


@pytest.mark.parametrize(
    ("kinds", "taxed"), [('"send_money", "bulk_payout"', [None, ["send_money"]]), ('"bulk_payout"', [None])]
)
def test_disabled_product_is_removed_from_the_taxes_that_list_it(layout, kinds, taxed):
    init(layout, "NG")
    text = FILE.read_text().replace('kinds = ["send_money"]', f"kinds = [{kinds}]")
    FILE.write_text(text.replace(', "bulk_payments"]', "]"))
    assert "no mistake found" in kibubu(layout, "profile", "check")
    sent = tomllib.loads(files.document_bodies(read_profile(FILE))["tariff/sent"])
    assert [tax.get("kinds") for tax in sent["taxes"]] == taxed


def test_tariff_stays_valid_when_its_only_tax_is_removed(layout):
    init(layout, "NG")
    profile = replace(read_profile(FILE), products=())
    tariff = profile.documents["tariff"]
    tariff["taxes"] = [tariff["taxes"][1] | {"kinds": ["bulk_payout"]}]
    assert errors_in(files.document_bodies(profile)) == {}


def test_tariff_is_also_checked_as_it_is_sent(layout):
    init(layout, "NG")
    profile = replace(read_profile(FILE), products=())
    tariff = profile.documents["tariff"]
    for name in [name for name, one in tariff.items() if isinstance(one, dict) and name != "bulk_payout"]:
        del tariff[name]
    del tariff["taxes"][1]
    assert "has no table" in errors_in(files.document_bodies(profile))["tariff"]


def test_check_warns_of_commissions_above_the_fees(tmp_path):
    layout, file = Layout(home=tmp_path, port_base=23_000), tmp_path / "gh.toml"
    init(layout, "GH", file)
    file.write_text(file.read_text().replace('"0.4", cap = 8', "3"), encoding="utf-16")
    assert "which the operator pays" in kibubu(layout, "profile", "check", file)


def test_existing_home_keeps_its_country_and_its_menu(layout):
    prepare(layout)
    init(layout, "GH")
    said = []
    assert choose_profile(layout, None, said.append) is None
    assert "is NOT used" in said[0]
    assert "line 4: country: must stay KE" in kibubu(layout, "up", "--no-prometheus", "--profile", FILE, fails=True)
    init(layout, "KE", "ke.toml")
    assert "menu_numbering: " in kibubu(layout, "up", "--no-prometheus", "--profile", "ke.toml", fails=True)
    assert profile_of_home(layout) is None
    assert "menu_numbering" not in layout.config_file("edge").read_text()
