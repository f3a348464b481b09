"""One ledger with shillings and naira, through the night of the new year: every day ends at its own country's midnight,
wherever the server believes itself to be. In each country somebody pays at 23:59:59 and again at 00:00:00."""

from __future__ import annotations

import asyncio
import csv
import time
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from datetime import date, datetime
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pytest
from kibubu.payments.v1 import payments_pb2
from kibubu.review.v1 import review_pb2

from cluster.fraud import review
from fraud.ledger.replay import Replay
from fraud.ledger.store import HistoryFolder
from kibubu_shared.admin.access.certificates import ensure_certificates
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.reports import books
from node.ledger import features as f
from node.ledger.columns import AccountKind
from node.payments.tariffs import DatedTariffs, Tariff, tariff_of
from node.service.fraud.rules import rules_from
from node.warm_up import warm_up
from tests.cluster.command import kibubu
from tests.cluster.one_node import served
from tests.cluster.scripted import ScriptedCaller
from tests.cluster.test_without_cents import drawn, said
from tests.fraud.ledger.test_replay import entries, facts_of
from tests.service.leader import Check, Leader
from tests.service.one_node import PIN, OneNode


class Country(NamedTuple):
    currency: str
    ledger: int
    offset_minutes: int
    midnight: str
    payer: str
    payee: str

    @property
    def midnight_ns(self) -> int:
        return int(datetime.fromisoformat(self.midnight).timestamp()) * 10**9


COUNTRIES = (
    Country("KES", 404, 180, "2026-12-31T21:00Z", "254712000001", "254712000002"),
    Country("NGN", 566, 60, "2026-12-31T23:00Z", "2348031234561", "2348031234562"),
)
SERVERS = {"UTC": "UTC0", "Los Angeles": "PST8", "Kiritimati": "LINT-14"}  # as POSIX writes them
PRICES = (Path(__file__).parents[1] / "service" / "every_kind" / "prices.toml").read_text()
TIER = '[[tier]]\nnumber = {}\nname = "T"\ncurrency = "{}"\nutc_offset_minutes = {}\nday = 500\n'
HOUR = f.FEATURE_NAMES.index("hour_of_day")
pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler
each_country = pytest.mark.parametrize("country", COUNTRIES, ids=["Nairobi", "Lagos"])


@dataclass
class Night(Check):
    layout: Layout
    node: OneNode
    sends: dict[Country, list[payments_pb2.Outcome]] = field(default_factory=dict)
    deposits: dict[Country, list[payments_pb2.Outcome]] = field(default_factory=dict)
    scored: list[Any] = field(default_factory=list)

    async def score(self, rows: Any, meanwhile: Any, ledgers=()) -> Any:
        self.scored.append(rows.copy())
        return await super().score(rows, meanwhile, ledgers)

    async def live(self) -> None:
        tiers = "".join(TIER.format(tier, one.currency, one.offset_minutes) for tier, one in enumerate(COUNTRIES, 1))
        self.node.command(put_document={"kind": "tiers", "key": "tiers", "body": tiers.encode(), "author": "amina"})
        for tier, country in enumerate(COUNTRIES, 1):
            open_accounts(self.node, country, tier)
        tariffs = DatedTariffs.of(tariff for country in COUNTRIES for tariff in tariffs_of(country))
        leader, ids = Leader(self.node, tariffs=tariffs, fraud=self), iter(range(1, 100))
        for country in COUNTRIES:
            send = {"currency": country.currency, "payer_msisdn": country.payer, "payee": country.payee}
            deposit = send | {"kind": payments_pb2.PAYMENT_KIND_CASH_IN, "payer_msisdn": "", "payer": "20001"}
            for before_ns in (10**9, 2, 0):  # each entry takes a nanosecond
                leader.now_ns = country.midnight_ns - before_ns
                self.sends.setdefault(country, []).append(await leader.pay(next(ids), **send))
                self.deposits.setdefault(country, []).append(await leader.pay(next(ids), **deposit))
        self.node.store.checkpoint(wait=True)


def open_accounts(node: OneNode, country: Country, tier: int) -> None:
    ledger = country.ledger
    issuance, *_ = (
        node.account("system", f"{country.currency}/{name}", kind=AccountKind.OTHER, flags=0, ledger=ledger)
        for name in ("issuance", "fees", "excise", "commissions")
    )
    payer, _ = (node.account("msisdn", phone, pin=PIN, ledger=ledger) for phone in (country.payer, country.payee))
    for account in (payer, node.account("agent", "20001", kind=AccountKind.AGENT, pin=PIN, ledger=ledger)):
        node.fund(account, 1_000_000, issuance, ledger)
    node.command(set_tier={"account_number": payer, "tier": tier})


def tariffs_of(country: Country) -> list[Tariff]:
    old = PRICES.replace("KES", country.currency).replace("404", str(country.ledger))
    old = old.replace("= 180", f"= {country.offset_minutes}")
    new = old.replace("2023-07-29", "2027-01-01").replace(", 23]", ", 25]")
    return [tariff_of(text.encode(), "prices") for text in (old, new)]


@pytest.fixture(scope="module", params=SERVERS)
def night(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Night]:
    warm_up()
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("TZ", SERVERS[request.param])
            time.tzset()
            with served(tmp_path_factory.mktemp("night")) as (layout, node):
                ensure_certificates(layout.certificates, [("operator", "operator")])
                made = Night(layout, node)
                asyncio.run(made.live())
                yield made
    finally:
        time.tzset()


@each_country
def test_limits_prices_deposits_lists_and_receipts(night: Night, country: Country) -> None:
    old, too_much, new = night.sends[country]
    assert (old.status_name, too_much.status_name, new.status_name) == ("ok", "day_limit_exceeded", "ok")
    assert (old.fee_minor, new.fee_minor) == (2_300, 2_500)
    assert (old.receipt[:3], new.receipt[:3]) == ("ULV", "VA1")
    assert [one.commission_minor for one in night.deposits[country]] == [900, 0, 900]
    (listed,) = rules_from({"lists": [{"msisdn": country.payer, "verdict": "hold", "until": date(2026, 12, 31)}]}).lists
    assert (listed.until_ns, listed.last_day) == (country.midnight_ns, date(2026, 12, 31))


@each_country
def test_both_statements_and_the_balance(night: Night, country: Country, tmp_path: Path) -> None:
    old, _, new = night.sends[country]
    for form in ((), ("--for-customer",)):
        for day, clock, sent in (("2026-12-31", "23:59:59", old), ("2027-01-01", "00:00:00", new)):
            kibubu(night.layout, "statement", country.payer, *form, "--from", day, "--to", day, "--csv", tmp_path / "s")
            rows = csv.DictReader((tmp_path / "s").read_text("utf-8-sig").splitlines())
            assert {(row["time"], row["receipt"]) for row in rows if row["time"]} == {(f"{day} {clock}", sent.receipt)}
    for moment, had in (("2026-12-31 23:59:59", "10,000"), ("2027-01-01", "9,477"), ("2027-01-01 00:00:01", "8,952")):
        assert kibubu(night.layout, "balance", country.payer, "--at", moment).endswith(f" {had}.00\n")


def test_closings_and_the_trial_balance(night: Night) -> None:
    with night.node.store.database.snapshot() as snapshot:
        for country in COUNTRIES:
            closing = next(iter(snapshot.closed_days(60 * country.offset_minutes)))
            assert closing.last_position == night.deposits[country][1].position
    with operator_caller(night.layout) as caller:
        for day, sums in ((date(2026, 12, 31), (52_300, 150_000)), (date(2027, 1, 1), (52_500, 100_000))):
            rows = [row for row in books.trial_balance(caller, day) if row.kind == AccountKind.CUSTOMER]
            assert [(row.span_debits_minor, row.span_credits_minor) for row in rows] == [sums, sums]


def test_node_and_training_give_the_model_the_same_local_hours(night: Night) -> None:
    scored = np.concatenate(night.scored)[:, HOUR : HOUR + 2]  # the hour, and how usual it is
    assert scored.tolist() == [[23, 0], [23, 0], [23, 1], [0, 1], [0, 2]] * len(COUNTRIES)
    _, rows = Replay(facts_of(night.node)).take(entries(night.node))
    assert np.array_equal(rows[:, HOUR : HOUR + 2], scored)


def test_the_stored_hour_counters_are_those_of_the_first_release(night: Night) -> None:
    """Else its nodes and ours would differ in a cluster that runs both."""
    store = night.node.store
    counters = [store.columns[store.account_by_handle(one.ledger, "msisdn", one.payer), f.HOURS] for one in COUNTRIES]
    assert counters == [4**23 + 4**0, 4**1 + 4**2]


@pytest.mark.parametrize("count", [f.FIRST_FEATURE_COUNT, f.SECOND_FEATURE_COUNT])
def test_a_training_history_of_an_earlier_release_is_read_again(night: Night, tmp_path: Path, count: int) -> None:
    old = HistoryFolder(
        tmp_path, "c", lambda numbers: (replace(one, ledger=0) for one in facts_of(night.node)(numbers))
    )
    old.follow([entries(night.node)])
    assert old.history({}, 0).features[-1, HOUR] == 2  # Nairobi's, at midnight in Lagos
    state = tmp_path / "state.json"
    state.write_text(state.read_text().replace(str(f.FEATURE_SCHEMA), str(f.schema_of(count))))
    new = HistoryFolder(tmp_path, "c", facts_of(night.node))
    new.follow([entries(night.node, new.replay.position + 1)])
    hours = new.history({}, 0).features[:, HOUR]
    assert hours.tolist() == [23, 23, 23, 0, 0] * len(COUNTRIES)


def test_training_sees_naira_scaled_to_shillings(night: Night, tmp_path: Path) -> None:
    folder = HistoryFolder(tmp_path, "c", facts_of(night.node))
    folder.follow([entries(night.node)])
    scaled, own = folder.history({}, 0), folder.history({}, 0, in_kes=False)
    assert (own.amounts_minor / scaled.amounts_minor).tolist() == [1] * 5 + [10] * 5
    assert scaled.features[:, 0].tolist() == scaled.amounts_minor.tolist()


@each_country
def test_commands_tell_a_payments_time_as_its_payer_saw_it(country: Country, monkeypatch: pytest.MonkeyPatch) -> None:
    last_ns, currency = country.midnight_ns - 1, country.currency
    paid = {"payment": {"currency": currency}, "outcome": {"timestamp_ns": last_ns}}
    held = {"currency": currency, "held_time_ns": last_ns, "expire_time_ns": country.midnight_ns}
    caller: Any = ScriptedCaller(
        LookupPayment=payments_pb2.LookupPaymentResponse(found=True, **paid),
        GetHeldPayment=review_pb2.GetHeldPaymentResponse(found=True, payment=held),
    )
    assert " on 31/12/2026 23:59:59" in said(monkeypatch, caller, "receipt", "ULV0000000")
    assert "held 2026-12-31 23:59:59, ends by itself 2027-01-01 00:00:00" in drawn(review.show(caller, bytes(16)))
