"""The town's sends: its own pairs and amounts, in its order, and what the caption says of them."""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from cluster.bench import report
from cluster.bench.accounts import TOWN_CUSTOMERS_MIN
from cluster.bench.population import Population, PopulationFeed, sends_of
from cluster.bench.workloads import Workload
from fraud.simulate.population import CUSTOMERS_MIN
from kibubu_client.records import TRANSFER
from tests.cluster.bench.conftest import Make


def test_the_feed_goes_through_the_towns_sends_again_and_again() -> None:
    assert TOWN_CUSTOMERS_MIN == CUSTOMERS_MIN
    sends = sends_of(TOWN_CUSTOMERS_MIN)
    assert (sends[:, :2].min(), sends[:, :2].max()) == (0, TOWN_CUSTOMERS_MIN - 1)
    assert np.median(sends[:, 2]) > 20_000
    feed = PopulationFeed(Population(list(range(1_000, 1_000 + TOWN_CUSTOMERS_MIN)), sends), 3_000)
    sent = np.frombuffer(feed.take() + feed.take(), TRANSFER)
    assert len(sends) < len(sent) == len(set(sent["id_lo"].tolist()))
    got = np.column_stack([sent[name].astype(np.int64) for name in ("debit_account", "credit_account", "amount_minor")])
    assert (got - (1_000, 1_000, 0) == np.resize(sends, got.shape)).all()


def test_the_caption_says_how_many_were_held(measured: Make) -> None:
    others = {"decided: allow": 9_000, "decided: hold": 1_000, "held (done)": 700}
    town = replace(measured(Workload("transfers", 10, 2, fraud_in_path=True, of_town=True)), others=others)
    assert str(report.table([town]).caption).endswith("transfers, a month of them in seconds: allow 9,000, hold 1,000")
    assert report.table([replace(town, setting=replace(town.setting, of_town=False))]).caption == report.CONDITIONS
