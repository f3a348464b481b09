"""A plan takes the operator's settings from its profile."""

import tomllib

import pytest

from cluster.host.bundle import unpack
from cluster.host.plan import profile_of_cluster
from cluster.host.plan_state import read_record, write_record
from kibubu_shared.admin.remote_layout import read_cluster_file
from tests.cluster.host.plans import PLAN, made, run, state_of, written

WITH_PROFILE = PLAN.replace('currency = "UGX"', 'profile = "acme.toml"')
MENU = """
[menu]
main = ["send_money", "my shop", "my_account"]
groups."my shop" = { title = { fr = "Payer", en = "Pay" }, items = ["pay_till", "pay_bill"] }
"""


@pytest.fixture
def profile(tmp_path, monkeypatch):
    monkeypatch.setattr("cluster.profile.files._document_errors", lambda *_: {})  # It starts a slow process.
    run("init", path := tmp_path / "acme.toml", "--country=SN", "--brand=Acme", "--service-code=*165#")
    return path


def begun(plan):
    (record := read_record(plan.parent)).has_begun = True
    write_record(plan.parent, record)
    return plan


def test_every_service_and_every_member_of_staff_gets_the_profile(tmp_path, profile):
    profile.write_text(profile.read_text() + MENU)
    made(tmp_path, WITH_PROFILE + "sms.mask_payer_numbers = false\nnode.vouchers.needs_number = false")
    files = unpack((tmp_path / "bundles/a.tar").read_bytes()).files
    configs = {one.parent.name: tomllib.loads(files[one].decode()) for one in files if one.name == "config.toml"}
    assert [(one["operator"]["brand"], one["operator"]["country"]) for one in configs.values()] == [("Acme", "SN")] * 8
    assert configs["edge"]["menu"] == configs["sms"]["menu"] == tomllib.loads(MENU)["menu"]
    assert (configs["sms"]["mask_payer_numbers"], configs["node"]["vouchers"]["needs_number"]) == (False, False)
    staff = read_cluster_file((tmp_path / "staff/baraka").rename(tmp_path / "laptop") / "cluster.toml")
    assert (staff.currency, profile_of_cluster(staff).text) == ("XOF", profile.read_text())


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('currency = "UGX"\n' + WITH_PROFILE, "currency: 'UGX' contradicts acme.toml"),
        (WITH_PROFILE.replace("165", "166"), "service_code: '*166#' contradicts"),
        (WITH_PROFILE + 'sms.brand = "Other"', "settings.sms.brand: 'Other' contradicts"),
        (WITH_PROFILE + 'all.operator.country = "CI"', "settings.all.operator.country: 'CI' contradicts"),
        (WITH_PROFILE + '[hosts.a.settings.edge]\ndefault_language = "sw"', "hosts.a.settings.edge.default_language"),
        (WITH_PROFILE.replace("acme", "../acme"), "a file beside the plan"),
        (WITH_PROFILE.replace("acme", "absent"), "absent.toml: No such file"),
        (WITH_PROFILE.replace("profile", "#"), "profile: missing"),
    ],
    ids=lambda value: value[:20],
)
@pytest.mark.usefixtures("profile")
def test_plan_that_contradicts_its_profile_changes_nothing(tmp_path, text, message):
    plan, before = written(tmp_path, text), state_of(tmp_path)
    assert message in run("host", "make", plan, "--new", fails=True)
    assert state_of(tmp_path) == before


def test_running_cluster_keeps_its_country_and_a_valid_profile(tmp_path, profile):
    plan, text = begun(made(tmp_path, WITH_PROFILE)), profile.read_text()
    before = state_of(tmp_path / "bundles")
    profile.write_text(text.replace('"SN"', '"CI"'))
    assert "country: must stay SN" in run("host", "make", plan, fails=True)
    profile.write_text(text + MENU.replace("send_money", "gamble"))
    assert "menu.main" in run("host", "make", plan, fails=True)
    assert "profile: missing" in run("host", "make", written(tmp_path), fails=True)
    assert state_of(tmp_path / "bundles") == before


def test_cluster_that_adopts_a_profile_is_warned_about_its_menu_keys(tmp_path, profile):
    begun(made(tmp_path))
    assert "currency: must stay UGX" in run("host", "make", plan := written(tmp_path, WITH_PROFILE), fails=True)
    profile.unlink()
    run("init", profile, "--country=UG", "--brand=Acme", "--service-code=*165#")
    assert "keys that customers know" in run("host", "make", plan)
