"""Applying a profile is repeatable, and respects staff's changes, approvers and dates."""

from __future__ import annotations

import asyncio
import functools
import re
from pathlib import Path

import pytest
from kibubu.config.v1 import config_pb2

from cluster.operations import profiles
from cluster.profile.files import new_profile
from cluster.profile.reading import ProfileError, profile_of
from cluster.setup.initial_data import has_document
from kibubu_client.operator import operator_of
from kibubu_shared.admin.calls import ask_leader
from kibubu_shared.admin.ids import new_id
from tests.cluster.setup.test_system_accounts import Served, everybody
from tests.service.served import running

LOWER = ("day = 100_000", "day = 90_000")
DEARER = ("percent = 1,", "percent = 2,")


@pytest.fixture
async def caller(tmp_path, as_operator):
    as_operator(country="SN")
    async with running(Served(tmp_path)) as served:
        served.node.put_rules()
        with served.caller() as caller:
            yield caller


def in_thread(test):
    @functools.wraps(test)
    async def run(**fixtures):
        await asyncio.to_thread(test, **fixtures)

    return run


def apply(caller, *edits, country="SN", day="2024-01-01", **options):
    text = re.sub(r"(?<=effective_date = )\S+", day, new_profile(operator_of("Acme", country), "*123#"))
    text = re.sub(r"(?<=effective = )\S+", "2024-01-01T00:00:00Z", text)
    for old, new in edits:
        text = text.replace(old, new)
    steps = profiles.apply_profile(profile_of(text, Path("p.toml")), caller, print, **options)
    return {one.kind: one.state for one in steps if one.state != "unchanged"}


def body_of(caller, kind, key):
    return ask_leader(caller, config_pb2.GetDocumentRequest(kind=kind, key=key)).document.body


def put(caller, kind, body):
    assert (
        ask_leader(caller, config_pb2.PutDocumentRequest(request_id=new_id(), kind=kind, body=body)).status_name == "ok"
    )


@in_thread
def test_run_that_is_killed_after_every_write_still_finishes(caller, monkeypatch):
    leader, writes = caller.leader, []

    def dying(method, request, *more):
        answer = leader(method, request, *more)
        if request.DESCRIPTOR.name.startswith(("Put", "Create")):
            writes.append(getattr(request, "kind", "accounts"))
            raise InterruptedError
        return answer

    monkeypatch.setattr(caller, "leader", dying)
    for _ in range(10):
        with pytest.raises(InterruptedError):
            apply(caller)
    assert apply(caller) == {}
    assert writes == [
        "tiers",
        "accounts",
        "accounts",
        "accounts",
        "customers",
        "statements",
        "fraud_rules",
        "fraud_thresholds",
        "tariff",
        "protection",
    ]
    assert {("Taxe", 0), ("Fraud reimbursements", 0)} <= set(everybody(caller))


@in_thread
def test_leader_refuses_the_last_document_before_the_first_is_written(caller):
    with pytest.raises(ProfileError, match=r"line \d+: tariff.send_money.round_to"):
        apply(caller, ("round_to = 5", "round_to = -5"))
    assert not has_document(caller, "tiers")
    assert not everybody(caller)


@in_thread
def test_staffs_change_stays_until_it_is_overwritten_by_name(caller):
    apply(caller)
    first = body_of(caller, "tiers", "tiers")
    put(caller, "tiers", theirs := first.replace(b"day = 100000", b"day = 80000"))
    assert apply(caller) == {"tiers": "kept"}
    with pytest.raises(ProfileError, match="operator stored version 2 of tiers"):
        apply(caller, LOWER)
    assert body_of(caller, "tiers", "tiers") == theirs
    assert apply(caller, LOWER, overwrite=["tiers"]) == {"tiers": "stored"}
    put(caller, "tiers", first)
    assert apply(caller, LOWER) == {"tiers": "kept"}


@in_thread
def test_fraud_lists_survive_new_amounts(caller):
    apply(caller)
    listed = b'lists = [{msisdn = "221701231001", verdict = "refuse", until = 2100-01-01}]\n'
    put(caller, "fraud_rules", listed + body_of(caller, "fraud_rules", "all"))
    assert apply(caller, ("45_000", "40_000")) == {"fraud_rules": "stored"}
    assert b"221701231001" in body_of(caller, "fraud_rules", "all")


@in_thread
def test_country_currency_and_past_prices_are_final(caller):
    apply(caller)
    with pytest.raises(ProfileError, match="country: must stay SN"):
        apply(caller, country="CI")
    with pytest.raises(ProfileError, match="currency: must stay XOF"):
        apply(caller, ("XOF", "EUR"))
    with pytest.raises(ProfileError, match=r"tariff\.effective_date: must be .* or later"):
        apply(caller, LOWER, DEARER)
    with pytest.raises(ProfileError, match="looks like a mistake"):
        apply(caller, LOWER, DEARER, day="2099-01-01")
    assert apply(caller, DEARER, day="2099-01-01", accept_unusual=True) == {"tariff": "stored"}
    assert apply(caller) == {"tariff": "kept"}


@in_thread
def test_future_tariff_warns_until_one_is_in_force(caller, capsys):
    today = str(profiles._midnight(profile_of(new_profile(operator_of("Acme", "SN"), "*1#"), Path())).date())
    for day, warns in ("2099-01-01", True), ("2099-01-01", True), (today, False), ("2099-01-01", False):
        apply(caller, day=day)
        assert ("tariff.effective_date: you have no prices before" in capsys.readouterr().out) == warns


@in_thread
def test_maker_checker_gets_one_proposal_and_the_dependent_document_is_deferred(caller):
    apply(caller)
    put(caller, "two_persons", b'documents = ["tiers"]')
    edits = ("[customers]", '[[tier]]\nnumber = 3\nname = "New"\n[customers]'), ("passport = 1", "passport = 3")
    for _ in range(2):
        assert apply(caller, *edits) == {"tiers": "waits", "customers": "deferred"}
    assert len(ask_leader(caller, config_pb2.ListProposalsRequest()).proposals) == 1


@in_thread
def test_disabled_product_is_closed_once(caller):
    terms = ("[customers]", "[standing_orders]\neffective = 2024-01-01T00:00:00Z\n[customers]")
    apply(caller, terms, ('"airtime"', '"airtime", "standing_orders"'))
    assert [apply(caller, terms) for _ in range(2)] == [{"standing_orders": "stored"}, {}]
