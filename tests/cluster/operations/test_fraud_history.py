"""From real payments to a model in use: customers pay on a real cluster, some are robbed, labels are given in the ways
that there are, and one command learns from the ledger what the next one takes into use."""

from __future__ import annotations

import random
import re
from pathlib import Path

import numpy as np
import pytest
from click.testing import Result
from kibubu.payments.v1 import payments_pb2, payments_pb2_grpc
from kibubu.review.v1 import review_pb2

from cluster.calls import Caller
from cluster.ids import new_id
from cluster.layout import Layout
from cluster.operations import labels, review
from cluster.operations.fraud_history import ClusterLog
from cluster.setup import demo
from fraud.ledger.replay import PAID, Replay
from fraud.model import SHIPPED, load_model
from node.ledger import features as f
from tests.cluster.command import result_of
from tests.cluster.phone import Customer

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(600)]
ROUNDS, PEOPLE, VICTIMS = 36, 24, 3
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
    answer = operator.leader(
        lambda channel: payments_pb2_grpc.PaymentsServiceStub(channel).MakePayments,
        payments_pb2.MakePaymentsRequest(payments=requests),
    )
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


def test_an_operators_own_history_becomes_a_model_in_use(
    cluster: Layout, operator: Caller, customer: Customer, tmp_path: Path
) -> None:
    of_others = ClusterLog(operator, cluster.api_addresses).labels()  # the cluster is shared with other tests
    people, stolen, held = live(operator, customer)
    assert len(stolen) > ROUNDS
    for one in held:
        verdict = review_pb2.VERDICT_REFUSE if one in stolen else review_pb2.VERDICT_RELEASE
        review.decide(operator, one, verdict, "", "")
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

    used = fraud(cluster, "model", "--use", str(model))
    assert used.exit_code == 0, used.output
    sha = load_model(model).sha256
    assert f"champion {sha[:8]}" in used.output
    try:
        told = pay_all(operator, among_friends(people, random.Random(5)))
        moved = sum(status in ("ok", HELD) for status in told.values())  # the rest was asked a question
        assert moved > PEOPLE / 2
        again = fraud(cluster, *options, "--label-maturity-days", "0")
        assert again.exit_code == 0, again.output
        assert f" {moved} new payments" in again.output
    finally:
        assert fraud(cluster, "model", "--roll-back").exit_code == 0


def test_features_of_the_log_give_the_scores_that_the_nodes_gave(
    cluster: Layout, operator: Caller, customer: Customer
) -> None:
    people = [customer(opening_minor=9_000_000) for _ in range(4)]
    draw = random.Random(8)
    paid_here: set[int] = set()
    for _ in range(60):
        payer, payee = draw.sample(people, 2)
        told = pay_all(operator, [(payer, payee, draw.choice([10_000, 55_500, 300_000]))])
        paid_here |= {int.from_bytes(one, "big") for one, status in told.items() if status in ("ok", HELD)}
    assert len(paid_here) > 40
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
    records, again = records[scored], shipped.score(features[scored]).probabilities * 1e6
    # The leader read its clock a moment before it wrote the time into the entry: a border may lie between the two.
    assert np.mean(np.abs(again - records["score_ppm"]) <= 1 + 0.001 * again) > 0.9
