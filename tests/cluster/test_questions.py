"""A question between PIN and payment, in a real cluster: the leader dies before the answer, which comes five times."""

from __future__ import annotations

import itertools
import secrets
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster.fraud import models
from cluster.setup.demo import DEMO_PIN
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader
from tests.cluster.phone import Customer, dial, wait_for
from tests.cluster.test_sms import texts_to

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]
ASKS_ALL = ("challenge_from=0", "challenge_friction_minor=0")
AS_SHIPPED = ("challenge_from=0.002", "challenge_friction_minor=15000")


@pytest.fixture
def asking(operator: Caller) -> Iterator[Caller]:
    models.change_thresholds(operator, ASKS_ALL, "test")
    yield operator
    models.change_thresholds(operator, AS_SHIPPED, "test")


def asked(layout: Layout, payer: str, payee: str, typed: str) -> str:
    """The session in which a question was asked, "" = none was: the sidecar did not answer in time, and it was paid."""
    session = secrets.token_hex(8)
    shown = dial(layout, payer, f"1*{payee}*{typed}*{DEMO_PIN}", session)
    return session if shown.startswith("CON ") and "0 Do not pay" in shown else ""


def question(layout: Layout, payer: str, payee: str) -> tuple[str, str]:
    """The session, and the amount that it would pay; each attempt pays another, for it may have been paid unasked."""
    found: list[tuple[str, str]] = []
    amounts = itertools.count(101)

    def is_asked() -> bool:
        amount = str(next(amounts))
        session = asked(layout, payer, payee, amount)
        found.extend([(session, amount)] if session else [])
        return bool(session)

    wait_for(is_asked)
    return found[0]


def test_the_answer_counts_once_though_the_leader_that_asked_is_dead(
    cluster: Layout, asking: Caller, customer: Customer
) -> None:
    payer, payee = customer(name="Njeri"), customer(name="Kamau")
    session, amount = question(cluster, payer, payee)
    processes.kill(cluster.pid_file(find_leader(asking, cluster)))
    to_pin = f"1*{payee}*{amount}*{DEMO_PIN}"
    wait_for(lambda: "0 Do not pay" in dial(cluster, payer, to_pin, session))  # the next leader asks the same
    right = payee[-3:] if "3 digits" in dial(cluster, payer, to_pin, session) else "2"
    with ThreadPoolExecutor(5) as threads:
        shown = list(threads.map(lambda _: dial(cluster, payer, f"{to_pin}*{right}", session), range(5)))
    wait_for(lambda: f"Sent KES {amount}.00" in dial(cluster, payer, f"{to_pin}*{right}", session))
    told = {one for one in shown if "Sent" in one}
    assert len(told | {dial(cluster, payer, f"{to_pin}*{right}", session)}) == 1
    wait_for(lambda: any(f"Ksh{amount}.00 sent to Kamau" in text for _, text in texts_to(cluster, payer)))
    texts = [text for _, text in texts_to(cluster, payer) if f"Ksh{amount}.00 " in text]
    assert ["is not paid yet" in text for text in texts].count(True) == 1
    assert ["Confirmed" in text for text in texts].count(True) == 1


def test_unanswered_nothing_is_taken(cluster: Layout, asking: Caller, customer: Customer) -> None:
    payer, payee = customer(name="Njeri"), customer(name="Kamau")
    session, amount = question(cluster, payer, payee)
    assert "Nothing was paid" in dial(cluster, payer, f"1*{payee}*{amount}*{DEMO_PIN}*0", session)
    balance = dial(cluster, payer, f"5*{DEMO_PIN}", secrets.token_hex(8))
    assert "on hold" not in balance
    wait_for(lambda: any("is not paid yet" in text for _, text in texts_to(cluster, payer)))
