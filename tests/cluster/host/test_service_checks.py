"""`kibubu doctor` names each missing step of a launch, on a real ledger."""

import os
import time
from dataclasses import replace
from datetime import UTC, date, datetime
from pathlib import Path
from unittest.mock import Mock

import pytest
import tomli_w
from kibubu.config.v1 import config_pb2

from cluster.host import doctor
from cluster.host.doctor import ServiceChecks
from cluster.profile.files import new_profile
from cluster.profile.reading import profile_of
from cluster.setup import initial_data
from cluster.setup.initial_data import FirstAccount, create_accounts
from kibubu_client.operator import operator_of
from kibubu_shared.admin.access.certificates import ensure_certificates
from kibubu_shared.admin.calls import Caller, ask_leader, operator_tls
from kibubu_shared.admin.layout import OPERATOR
from kibubu_shared.admin.vocabulary import AccountKind
from node import installed  # noqa: F401
from node.ledger.columns import AccountFlag
from tests.cluster.one_node import served
from tests.service.one_node import START_NS

PROFILE = replace(profile_of(new_profile(operator_of("Acme", "GH"), "*1#"), Path("profile.toml")), products=())
TARIFF = PROFILE.documents["tariff"] | {"effective_date": date(2020, 1, 1)}
CUSTOMERS = PROFILE.documents["customers"]


class NewService:
    def __init__(self, caller, node):
        self.caller, self.node = caller, node

    def put(self, kind, content, key=""):
        body = tomli_w.dumps(content).encode()
        put = config_pb2.PutDocumentRequest(
            request_id=os.urandom(16), kind=kind, key=key, body=body, accept_unusual=True
        )
        assert ask_leader(self.caller, put).status_name == "ok"

    def expect(self, *beginnings, profile=PROFILE, routes_airtime=True):
        position = self.node.store.applied_position
        checks = ServiceChecks(self.caller, "GHS", profile)
        found = [one for one in checks.findings(routes_airtime=routes_airtime) if one.level != "ok"]
        assert self.node.store.applied_position == position
        assert len(found) == len(beginnings), found
        for one, beginning in zip(found, beginnings, strict=True):
            assert f"{one.level} {one.text}".startswith(beginning)
            assert one.remedy
        return found


@pytest.fixture
def service(tmp_path):
    with served(tmp_path) as (layout, node):
        node.put_rules()
        ensure_certificates(layout.certificates, [(OPERATOR, OPERATOR)])
        with Caller(layout.api_addresses[:1], operator_tls(layout)) as caller:
            yield NewService(caller, node)


def test_each_missing_step_is_named_until_it_is_taken(service, monkeypatch):
    no_agent, no_tariff = "problem no agent has float", "problem no tariff in GHS is in force"
    at_first = "problem nobody can register", no_agent, no_tariff, "problem system accounts are missing"
    for year in 2099, 2020:
        service.expect(*at_first, "warning is off")
        service.put("protection", PROFILE.documents["protection"] | {"effective": datetime(year, 1, 1, tzinfo=UTC)})
    service.expect(*at_first)
    service.put("tiers", PROFILE.documents["tiers"])
    initial_data.seed_currency(service.caller, "GHS")
    service.put("customers", {"currency": "GHS", "tier_by_id": {"passport": 1}})
    service.expect("warning a customer whom staff register without a tier", no_agent, no_tariff)
    create_accounts(
        service.caller, [FirstAccount("A", "agent", "20001", AccountKind.AGENT, opening_minor=1, ledger=936)]
    )
    service.put("customers", CUSTOMERS | {"self_registration_tier": 0, "agent_registrations_day_max": 0})
    service.put("tariff", TARIFF | {"effective_date": date(2099, 1, 1)})
    service.expect("problem nobody can register", no_tariff)
    service.put("customers", CUSTOMERS)
    service.put("tariff", {name: one for name, one in TARIFF.items() if name not in ("pay_till", "bulk_payout")})
    service.expect("problem pay_till has no price")
    service.expect("warning pay_till has no price", profile=None)
    service.expect("problem pay_till", "problem bulk_payout", profile=replace(PROFILE, products=("bulk_payments",)))
    tax = {"name": "VAT", "account": "tax-vat", "on": "fee", "included": True, "percent": 15}
    service.put("tariff", TARIFF | {"taxes": [tax]})
    for profile in PROFILE, None:
        (missing,) = service.expect("problem system accounts are missing: GHS/tax-vat", profile=profile)
        assert missing.remedy == "open each tax account with `kibubu tariff open-tax`"
    vat = FirstAccount("VAT", "system", "GHS/tax-vat", AccountKind.OTHER, ledger=936)
    create_accounts(service.caller, [vat])
    service.expect("problem system:GHS/tax-vat is not of kind excise_duty")
    service.put("tariff", TARIFF | {"taxes": [tax | {"account": "excise"}]})
    excise = service.node.store.account_by_handle(936, "system", "GHS/excise")
    service.node.set_flags(excise, AccountFlag.FROZEN)
    service.expect("problem system:GHS/excise is frozen or closed")
    service.node.set_flags(excise, AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS)
    service.put("tariff", TARIFF)
    service.expect()
    service.expect("warning airtime is charged", profile=replace(PROFILE, products=("airtime",)), routes_airtime=False)

    more = replace(PROFILE, products=("airtime", "standing_orders", "remittances"))
    service.put("standing_orders", {"currency": "GHS", "effective": datetime(2099, 1, 1, tzinfo=UTC)})
    service.expect("problem airtime", "problem standing_orders", "problem remittances", profile=more)
    dated = {"currency": "GHS", "effective": datetime(2020, 1, 1, tzinfo=UTC)}
    service.put("standing_orders", dated)
    create_accounts(service.caller, [FirstAccount("T", "system", "GHS/partner-telco", AccountKind.AIRTIME, ledger=936)])
    service.put("rails", dated | {"partners": {"telco": {}}, "airtime": {"233": "telco"}})
    service.put("rates", {"rate": "10", "age_s_max": 3_600}, "GHS/KES")
    monkeypatch.setattr(doctor, "time", clock := Mock(wraps=time))
    clock.time.return_value = START_NS / 1e9 + 3_599
    service.expect(profile=more)
    clock.time.return_value += 2
    service.expect("problem the rate GHS/KES is too old", profile=more)
