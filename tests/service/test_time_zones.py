"""Tests a ledger whose days end in the operator's time zone."""

from contextlib import closing
from functools import partial

import numpy as np
import pytest
from kibubu.raft.v1 import raft_pb2

from fraud.ledger.replay import Replay
from kibubu_client.country_clock import home_clock
from node.payments.tariffs import DatedTariffs
from node.service.settings.documents import DocumentChanges
from node.storage.books.ledger_db import ForeignDataError
from tests.cluster.test_two_countries import HOUR, TIER, Country, Night, open_accounts, tariffs_of
from tests.fraud.ledger.test_replay import entries, facts_of
from tests.service.leader import Leader
from tests.service.one_node import OneNode

COUNTRIES = {
    "CI": Country("XOF", 952, 0, "2027-01-01T00:00Z", "2250707000001", "2250707000002"),
    "SV": Country("USD", 840, -360, "2027-01-01T06:00Z", "50370000001", "50370000002"),
    "NP": Country("NPR", 524, 345, "2026-12-31T18:15Z", "9779841000001", "9779841000002"),
}


@pytest.mark.parametrize(("code", "country"), COUNTRIES.items())
async def test_days_receipts_and_fraud_hours_follow_a_zone_that_then_cannot_change(
    tmp_path, as_operator, code, country
):
    as_operator(country=code)
    night = Night(None, node := OneNode(tmp_path))
    with closing(node.store):
        node.put_rules()
        node.put_receipt_key()
        tier = TIER.format(1, country.currency, country.offset_minutes).replace("500", "20000")
        node.command(put_document={"kind": "tiers", "key": "tiers", "body": tier.encode(), "author": "amina"})
        open_accounts(node, country, 1)
        leader, sent = Leader(node, tariffs=DatedTariffs.of(tariffs_of(country)), fraud=night), []
        send = partial(leader.pay, currency=country.currency, payer_msisdn=country.payer, payee=country.payee[3:])
        for second in (-1, 1):
            leader.now_ns = country.midnight_ns + second * 10**9
            sent.append(await send(5 + second, amount_minor=20_000))
        assert [(one.status_name, one.receipt[:3]) for one in sent] == [("ok", "ULV"), ("ok", "VA1")]
        replayed = Replay(facts_of(node)).take(entries(node))[1]
        assert np.concatenate(night.scored)[:, HOUR].tolist() == replayed[:, HOUR].tolist() == [23, 0]
        node.store.checkpoint(wait=True)
        with node.store.database.snapshot() as snapshot:
            day = next(iter(snapshot.closed_days(home_clock().offset_s)))
        assert (day.last_position, set(day.posted[:, 0])) == (sent[0].position, {country.ledger})
        assert not node.store.verify().problems
    as_operator()
    with pytest.raises(ForeignDataError, match=f"operator.time_zone: .* days of {country.currency} end"):
        OneNode(tmp_path)
    as_operator(country=code, brand="Renamed")
    OneNode(tmp_path).store.close()


def test_an_existing_ledger_in_cedis_can_name_its_country(tmp_path, as_operator):
    with closing((node := OneNode(tmp_path)).store):
        node.account("msisdn", "233241234567", ledger=936)
        node.store.checkpoint(wait=True)
    as_operator(country="GH")
    with closing(OneNode(tmp_path).store) as store:
        assert [one.letters for one in store.currencies] == ["GHS"]


def test_a_new_currency_waits_until_all_nodes_know_it(node):
    changes = DocumentChanges(node.store, None, lambda: 0, None)
    tiers = raft_pb2.PutDocument(kind="tiers", key="tiers", body=TIER.format(1, "XOF", 0).encode())
    for put in (tiers, raft_pb2.PutDocument(kind="rates", key="KES/XOF")):
        with pytest.raises(ValueError, match="older release without XOF"):
            changes.of(put)
    node.put_rules()
    assert changes.of(tiers).lines == ["tier 1, T: new"]
