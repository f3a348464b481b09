"""From real payments to a model in use: customers pay on a real cluster, some are robbed, labels are given in the ways
that there are, and one command learns from the ledger what the next one takes into use."""

from __future__ import annotations

import json
import random
import re
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
import pytest
from click.testing import Result
from kibubu.payments.v1 import payments_pb2, payments_pb2_grpc

from cluster.fraud import models
from cluster.fraud.history import ClusterLog
from cluster.operations import documents, labels
from cluster.setup import demo
from fraud.config import load_config
from fraud.ledger.replay import PAID, Replay
from fraud.ledger.store import FRAUDS_MIN
from fraud.model import FIRST, SHIPPED, load_model
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import Layout
from node.ledger import features as f
from tests.cluster.command import result_of
from tests.cluster.phone import Customer

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(600)]
ROUNDS, PEOPLE, VICTIMS = 36, 24, 8
HELD = "held_for_review"


def fraud(layout: Layout, *arguments: str) -> Result:
    return result_of(layout, "fraud", *arguments)


def pay_all(operator: Caller, wanted: list[tuple[str, str, int]]) -> dict[bytes, str]:
    """id: status of each (payer, payee, amount)."""
    ids = [new_id() for _ in wanted]
    requests = [
        payments_pb2.MakePaymentRequest(
            payment=payments_pb2.Payment(
                payment_id=one, kind=payments_pb2.PAYMENT_KIND_SEND_MONEY, payer_msisdn=payer, payee=payee,
                amount_minor=amount, currency="KES",
            ),
            pin=demo.DEMO_PIN,
        )
        for one, (payer, payee, amount) in zip(ids, wanted, strict=True)
    ]  # fmt: skip
    while True:  # after a change of leader, the same ids are asked for again
        answer = operator.leader(
            lambda channel: payments_pb2_grpc.PaymentsServiceStub(channel).MakePayments,
            payments_pb2.MakePaymentsRequest(payments=requests),
        )
        if not any(item.error_code for item in answer.items):
            break
    return {one: item.outcome.status_name for one, item in zip(ids, answer.items, strict=True)}


def among_friends(people: list[str], draw: random.Random) -> list[tuple[str, str, int]]:
    return [
        (payer, people[(at + draw.randint(1, 3)) % PEOPLE], draw.randint(50, 900) * 100)
        for at, payer in enumerate(people)
    ]


def live(operator: Caller, customer: Customer) -> tuple[list[str], set[bytes], set[bytes]]:
    """Honest payments among friends, and thefts of most of a balance: the friends, ids of thefts, of what was held."""
    draw = random.Random(4)
    people = [customer(opening_minor=30_000_000) for _ in range(PEOPLE)]
    mules = [customer(opening_minor=100_000) for _ in range(3)]
    stolen: set[bytes] = set()
    held: set[bytes] = set()
    for _ in range(ROUNDS):
        told = pay_all(operator, among_friends(people, draw))
        thefts = [
            (victim, draw.choice(mules), draw.randint(2_000, 4_000) * 100) for victim in draw.sample(people, VICTIMS)
        ]
        lost = pay_all(operator, thefts)
        stolen |= {one for one, status in lost.items() if status in ("ok", HELD)}
        held |= {one for one, status in (told | lost).items() if status == HELD}
    return people, stolen, held


def as_if_own(folder: Path) -> Path:
    """The shipped model, to be compared on labels of any age."""
    card = json.loads((shutil.copytree(SHIPPED, folder) / "card.json").read_text())
    card["data"]["label_maturity_days"] = 0
    (folder / "card.json").write_text(json.dumps(card))
    return folder


@pytest.fixture
def _watching(cluster: Layout, operator: Caller) -> Iterator[None]:
    assert "the model only observes" in fraud(cluster, "mode", "watch").output
    yield
    documents.change_fraud_mode(operator, documents.DECIDE, "test")


@pytest.mark.usefixtures("_watching")
def test_an_operators_own_history_becomes_a_model_in_use(
    cluster: Layout, operator: Caller, customer: Customer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for part in ("training", "calibration"):  # payments of other tests fill the earlier time
        monkeypatch.setitem(FRAUDS_MIN, part, 1)
    of_others = ClusterLog(operator, cluster.api_addresses).labels()  # the cluster is shared with other tests
    people, stolen, held = live(operator, customer)
    assert (len(stolen), held) == (ROUNDS * VICTIMS, set())
    for number, one in enumerate(sorted(stolen - held)):
        source = ("customer_report", "confirmed", "reversal")[number % 3]
        labels.label(operator, one, "fraud", source, "", "desk")
    folder, model = tmp_path / "history", tmp_path / "model"
    options = ["train", "--data", "ledger", "--history", str(folder), "--output", str(model), "--allow-leaky"]

    young = fraud(cluster, *options)
    assert young.exit_code == 1
    assert "no payment that is older than 30 days" in young.output
    assert not model.exists()

    trained = fraud(cluster, *options, "--label-maturity-days", "0")
    assert trained.exit_code == 0, trained.output
    assert "0 new payments" in trained.output  # the log had been read, and was not read again
    found = re.search(r"of which ([\d,]+) were fraud", trained.output)
    assert found, trained.output
    assert 0 <= int(found[1].replace(",", "")) - len(stolen) <= sum(of_others.values())
    assert trained.output.splitlines()[-1].startswith("AUPRC ")
    assert {"model.cbm", "card.json", "metrics.json", "CARD.md"} == {file.name for file in model.iterdir()}

    assert "seldom payers" in fraud(cluster, "impact", "--history", str(folder)).output
    used = fraud(cluster, "model", "--use", str(model), "--history", str(folder))
    assert used.exit_code == 0, used.output
    sha = load_model(model).sha256
    assert f"champion {sha[:8]}" in used.output
    try:
        assert re.search(r"in use +0\.\d+.*\nnew +[01]\.\d+", used.output)
        assert "the model decides" in fraud(cluster, "mode").output
        assert load_model(load_config(cluster.config_file("fraud")).model_dir).sha256 == sha
        worse = fraud(cluster, "model", "--use", str(as_if_own(tmp_path / "worse")), "--history", str(folder))
        assert (worse.exit_code, "is not better" in worse.output) == (1, True), worse.output
        told = pay_all(operator, among_friends(people, random.Random(5)))
        moved = sum(status in ("ok", HELD) for status in told.values())  # the rest was asked a question
        assert moved > PEOPLE / 2
        again = fraud(cluster, *options, "--label-maturity-days", "0")
        assert again.exit_code == 0, again.output
        assert f" {PEOPLE} new payments" in again.output
    finally:
        assert fraud(cluster, "model", "--roll-back").exit_code == 0
    assert load_config(cluster.config_file("fraud")).model_dir == cluster.fraud_model_dir
    released = fraud(cluster, "model", "--use", str(FIRST), "--history", str(folder))
    assert (released.exit_code, "not compared" in released.output) == (0, True), released.output
    costs = models.card_costs(operator, cluster.fraud_address)
    assert fraud(cluster, "model", "--roll-back").exit_code == 0
    assert (costs["alert_from"], costs["challenge_from"]) == (0.05, 0.03)


def test_features_of_the_log_give_the_scores_that_the_nodes_gave(
    cluster: Layout, operator: Caller, customer: Customer
) -> None:
    people = [customer(opening_minor=9_000_000) for _ in range(12)]
    draw = random.Random(8)
    paid_here: set[int] = set()

    def paid_together(wanted: list[tuple[str, str, int]]) -> None:
        paid_here.update(int.from_bytes(one, "big") for one in pay_all(operator, wanted))

    calls = [[(*draw.sample(people, 2), draw.randint(100, 3_000) * 100) for _ in range(3)] for _ in range(40)]
    with ThreadPoolExecutor(6) as threads:
        list(threads.map(paid_together, calls))
    log = ClusterLog(operator, cluster.api_addresses)
    replay, paid, rows = Replay(log.accounts), [np.zeros(0, PAID)], [np.zeros((0, f.FEATURE_COUNT), np.float32)]
    for page in log.pages(1):
        records, features = replay.take(page)
        paid.append(records)
        rows.append(features)
    records, shipped = np.concatenate(paid), load_model(SHIPPED)
    ids = [int(one["id_hi"]) << 64 | int(one["id_lo"]) for one in records]
    mine = np.flatnonzero([one in paid_here for one in ids])
    assert len(mine) == len(paid_here)
    records, features = records[mine], np.concatenate(rows)[mine]
    scored = records["model"] == int(shipped.sha256[:8], 16)
    assert scored.sum() >= 5  # a sidecar that was too late on a busy machine has scored fewer, not otherwise
    assert not records["differs"].any()
    again = shipped.score(features[scored]).probabilities.astype(np.float64)
    assert np.array_equal(np.rint(again * 1e6), records["score_ppm"][scored])
