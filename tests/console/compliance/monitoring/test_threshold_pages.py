"""The page of the monitoring thresholds."""

import re
from datetime import date

import msgspec
import pytest

from console.compliance.monitoring.threshold_pages import PATH
from console.compliance.monitoring.thresholds import Thresholds, in_force, sample_for, versions
from kibubu_client.currencies import CURRENCIES
from tests.console.conftest import database_table

KES = CURRENCIES["KES"]


@pytest.fixture
def database_settings(place):
    return database_table(place)


@pytest.fixture
def officer(office):
    return office.user("zuri", "compliance")


def form_of(officer, **query):
    officer.get(PATH, **query)
    shown = dict(re.findall(r'<input name="(\w+)"[^>]*value="([^"]*)"', officer.last.text))
    return shown | {"reason": "Yearly review"}


def stored(served):
    with served.parts.records.reading() as db:
        return versions(db)


def test_a_change_applies_from_its_day_is_logged_and_is_stored_once(served, officer):
    assert "samples, not legal advice" in officer.get(PATH)
    form = form_of(officer) | {"dormant_total_minor": "1,234.50", "effective": "2099-01-02"}
    for _ in range(2):
        assert "apply from 2099-01-02" in officer.post(PATH, **form)
    (version,) = stored(served)
    assert (version.author, version.thresholds) == ("zuri", Thresholds(dormant_total_minor=123_450))
    assert in_force([version], KES, date(2099, 1, 1)) == Thresholds()
    assert form_of(officer, on="2099-01-02")["dormant_total_minor"] == "1234.50"
    assert "dormant_total_minor 4000000 -> 123450. Yearly review" in officer.get("/compliance/log")


def test_an_invalid_value_names_its_field_and_changes_nothing(served, officer):
    form = form_of(officer) | {"many_senders_senders": "20"}
    for field, value, message in (
        ("structuring_days", "32", "from 1 to 31"), ("pass_through_percent", "x", "from 1 to 100"),
        ("large_cash_total_minor", "0", "Enter an amount in KES"), ("effective", "2020-01-01", "today or a later day"),
        ("reason", "", "required"),
    ):  # fmt: skip
        assert message in officer.post(PATH, **(form | {field: value}))
        assert re.search(rf'name="{field}" aria-invalid', officer.last.text)
    assert stored(served) == []


def test_no_other_role_sees_or_changes_the_thresholds(served, office, officer):
    form = form_of(officer) | {"many_senders_senders": "20"}
    for role in ("auditor", "operations", "analyst"):
        other = office.user(f"the-{role}", role)
        assert "Fewest senders" not in other.get(PATH)
        other.post(PATH, **form)
        assert other.last.status_code in (403, 404)
    assert stored(served) == []


def test_every_currency_has_a_valid_sample():
    for currency in CURRENCIES.values():
        assert msgspec.convert(msgspec.to_builtins(sample_for(currency)), Thresholds) == sample_for(currency)
    assert (sample_for(KES), sample_for(CURRENCIES["UGX"]).structuring_limit_minor) == (Thresholds(), 7_500_000)
