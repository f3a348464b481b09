"""Honest people in a hurry, on accounts of any age: the shipped model lets nearly all of it through, and stops a drain.

Each journey is paid through the ledger's own feature code, at several paces, hours, ages and opening balances.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import numpy as np
import pytest

from fraud.model import SHIPPED, Model, load_model
from node.ledger import features as f
from node.ledger.columns import COLUMN_COUNT, AccountFlag, AccountKind
from node.ledger.statuses import FraudDecision, PaymentKind, TransferCode

NOON_NS = 1_795_521_600_000_000_000  # 2026-11-24 12:00 UTC
SECOND_NS = 10**9
PAYER, FRIEND, STRANGER, SHOP, BILLER, AIRTIME, ISSUER = range(1, 8)
KINDS = {
    PAYER: AccountKind.CUSTOMER, FRIEND: AccountKind.CUSTOMER, STRANGER: AccountKind.CUSTOMER, SHOP: AccountKind.TILL,
    BILLER: AccountKind.PAYBILL, AIRTIME: AccountKind.AIRTIME, ISSUER: AccountKind.ISSUANCE,
}  # fmt: skip
PAID_AS = {SHOP: PaymentKind.PAY_TILL, BILLER: PaymentKind.PAY_BILL, AIRTIME: PaymentKind.BUY_AIRTIME}
Journey = list[tuple[int, int]]  # payee, shillings
JOURNEYS: dict[str, Journey] = {
    "a till, a bill, airtime twice": [(SHOP, 300), (BILLER, 1_200), (AIRTIME, 50), (AIRTIME, 20)],
    "bills on pay day": [(BILLER, 1_200), (BILLER, 2_500), (BILLER, 800), (AIRTIME, 100)],
    "a shopping trip": [(SHOP, 450), (SHOP, 1_250), (SHOP, 300), (SHOP, 1_000)],
    "trying things out": [(FRIEND, 500), (SHOP, 300), (FRIEND, 1_000), (BILLER, 1_200), (STRANGER, 250), (AIRTIME, 50)],
    "airtime for the family": [(AIRTIME, 50)] * 3 + [(AIRTIME, 100)] * 3 + [(AIRTIME, 20)],
    "the same friend again and again": [(FRIEND, 150)] * 30,
}
HELD_SHARE_MAX = 0.01  # of payments
INTERRUPTED_SHARE_MAX = 0.01  # of journeys, by a hold or a question


def population(born_ns: int, opening_minor: int) -> np.ndarray:
    columns = np.zeros((9, COLUMN_COUNT), np.int64)
    columns[:, f.CREATED], columns[:, f.LEDGER] = born_ns, 404
    for account, kind in KINDS.items():
        columns[account, f.KIND] = kind
    columns[1:ISSUER, f.FLAGS] = AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS
    columns[PAYER : STRANGER + 1, f.PIN_SET] = born_ns
    for person in (PAYER, FRIEND, STRANGER):
        move(columns, ISSUER, person, opening_minor, TransferCode.ISSUE, born_ns + SECOND_NS // 10)
    return columns


def move(columns: np.ndarray, payer: int, payee: int, amount_minor: int, code: TransferCode, now_ns: int) -> None:
    columns[payer, f.D_POSTED] += amount_minor
    columns[payee, f.C_POSTED] += amount_minor
    f.update(columns, payer, payee, amount_minor, int(code), now_ns)


def rows_of(journey: Journey, *, age_s: int, pace_s: float, hour: int, opening_kes: int) -> np.ndarray:
    """float32 (steps, features), each as the node would see it."""
    now_ns = NOON_NS + (hour - 12) * f.HOUR_NS
    columns = population(now_ns - age_s * SECOND_NS, opening_kes * 100)
    out = np.zeros((len(journey), f.FEATURE_COUNT), np.float32)
    for row, (payee, kes) in zip(out, journey, strict=True):
        kind = PAID_AS.get(payee, PaymentKind.SEND_MONEY)
        one = [np.array([value], np.int64) for value in (PAYER, payee, kes * 100, kind)]
        f.extract(columns, *one, now_ns, row[None, :])
        code = TransferCode.AIRTIME if payee == AIRTIME else TransferCode.PRINCIPAL
        move(columns, PAYER, payee, kes * 100, code, now_ns)
        now_ns += int(pace_s * SECOND_NS)
    return out


def circumstances() -> Iterator[dict[str, float]]:
    for age_s, pace_s, hour, opening_kes in itertools.product(
        (2, 60, 600, 86_400, 30 * 86_400), (0.05, 1, 8, 60), (0, 6, 12, 15, 20), (10_000, 30_000)
    ):
        yield {"age_s": age_s, "pace_s": pace_s, "hour": hour, "opening_kes": opening_kes}


@pytest.fixture(scope="module")
def model() -> Model:
    return load_model(SHIPPED)


@pytest.mark.parametrize("name", list(JOURNEYS))
def test_an_honest_hurry_is_let_through(model: Model, name: str) -> None:
    rows = np.concatenate([rows_of(JOURNEYS[name], **how) for how in circumstances()])
    held = model.score(rows).decisions != FraudDecision.ALLOW
    assert held.mean() <= HELD_SHARE_MAX, f"{held.sum()} of {len(held)}"
    interrupted = (held | model.score(rows).challenges).reshape(-1, len(JOURNEYS[name])).any(axis=1)
    assert interrupted.mean() <= INTERRUPTED_SHARE_MAX, f"{interrupted.sum()} of {len(interrupted)}"


def test_a_bill_after_another_payment_on_a_fresh_account_is_never_held(model: Model) -> None:
    fresh = [how for how in circumstances() if how["age_s"] <= 600]
    rows = np.concatenate([rows_of([(SHOP, 300), (BILLER, 1_200)], **how) for how in fresh])
    assert (model.score(rows).decisions == FraudDecision.ALLOW).all()


def test_a_drain_after_a_new_pin_is_stopped(model: Model) -> None:
    """The same machinery, a thief's hand: the gate above is not passed by a model that lets everything through."""
    now_ns = NOON_NS
    columns = population(now_ns - 200 * 86_400 * SECOND_NS, 3_000_000)
    columns[PAYER, f.PIN_SET] = now_ns - 900 * SECOND_NS
    columns[STRANGER, f.CREATED] = now_ns - 2 * 86_400 * SECOND_NS
    stopped = []
    for share in (0.6, 0.9, 0.95):
        amount = int((columns[PAYER, f.C_POSTED] - columns[PAYER, f.D_POSTED]) * share) // 100 * 100
        one = [np.array([value], np.int64) for value in (PAYER, STRANGER, amount, PaymentKind.SEND_MONEY)]
        row = np.zeros((1, f.FEATURE_COUNT), np.float32)
        f.extract(columns, *one, now_ns, row)
        stopped.append(bool(model.score(row).decisions[0] != FraudDecision.ALLOW))
        move(columns, PAYER, STRANGER, amount, TransferCode.PRINCIPAL, now_ns)
        now_ns += 240 * SECOND_NS
    assert any(stopped[:2])


def test_after_a_stop_an_owner_is_asked_and_a_mule_is_not(model: Model) -> None:
    rows = rows_of([(STRANGER, 9_000)], age_s=30 * 86_400, pace_s=1, hour=12, opening_kes=30_000).repeat(3, axis=0)
    rows[1:, f.FEATURE_NAMES.index("payer_stops")] = 3
    rows[2, f.FEATURE_NAMES.index("from_new_share_1d")] = 1
    scored = model.score(rows)
    assert (scored.decisions == FraudDecision.ALLOW).tolist() == [True, False, False]
    assert scored.challenges.tolist() == [False, True, False]
