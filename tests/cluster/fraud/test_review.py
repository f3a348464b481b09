"""An analyst's day on a real cluster: something is held, looked at, released or refused, and it says by whom."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import Result

from cluster.operations import lifecycle
from fraud.model import PROTECTION, SHIPPED, sha256_of
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import FRAUD, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.services import start_service
from tests.cluster.command import result_of
from tests.cluster.phone import Customer, balance_minor, pay

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(180)]


def fraud(layout: Layout, *arguments: str) -> Result:
    return result_of(layout, "fraud", *arguments)


def waiting(layout: Layout) -> list[str]:
    shown = fraud(layout, "queue")
    assert shown.exit_code == 0, shown.output
    words = shown.output.replace("│", " ").split()
    return [word for word in words if len(word) == 32 and set(word) <= set("0123456789abcdef")]


def test_what_is_held_is_released_or_refused_once(cluster: Layout, operator: Caller, customer: Customer) -> None:
    payer, payee = customer(opening_minor=5_000_000), customer()
    before = waiting(cluster)
    processes.kill(cluster.pid_file(FRAUD))
    for amount_minor in (2_000_000, 1_500_000):
        assert pay(operator, payer, payee, amount_minor).status_name == "held_for_review"
    assert start_service(cluster, FRAUD)
    first, second = [payment for payment in waiting(cluster) if payment not in before]

    shown = fraud(cluster, "show", first)
    assert shown.exit_code == 0, shown.output
    assert "20,000.00 and a fee of" in shown.output
    assert "balance, oldest to newest:" in shown.output

    released = fraud(cluster, "release", first, "--as", "amina")
    assert released.exit_code == 0, released.output
    assert released.output.startswith("released by amina, position ")
    assert balance_minor(operator, payee) == 1_000_000 + 2_000_000
    again = fraud(cluster, "refuse", first, "--as", "baraka")
    assert again.exit_code == 1
    assert "the payment is released already; nothing was changed" in again.output
    assert "released by amina" in fraud(cluster, "show", first).output

    assert fraud(cluster, "refuse", second, "--as", "amina").exit_code == 0
    assert balance_minor(operator, payee) == 1_000_000 + 2_000_000
    assert not set(waiting(cluster)) & {first, second}
    reported = fraud(cluster, "label", first, "fraud", "--comment", "the payer called", "--as", "desk")
    assert f"{first} counts as fraud (customer_report), position " in reported.output
    listed = fraud(cluster, "labels").output
    assert f"{first},fraud,customer_report,desk," in listed
    assert f"{second},fraud,verdict,amina," in listed
    assert first not in fraud(cluster, "labels", "--mature-days", "1").output
    assert fraud(cluster, "label", "ff" * 16, "fraud").exit_code == 1


def test_above_an_amount_a_second_analyst_must_agree(cluster: Layout, operator: Caller, customer: Customer) -> None:
    payer, payee = customer(opening_minor=5_000_000), customer()
    wrong = fraud(cluster, "thresholds", "set", "loss_share=2")
    assert wrong.exit_code == 1
    assert "loss_share: must be at most 1" in wrong.output
    assert "one of loss_share" in fraud(cluster, "thresholds", "set", "nonsense=2").output
    # Without the currency, the same figure would raise the amount for UGX, which other tests add to the cluster.
    changed = fraud(
        cluster, "thresholds", "set", "two_person_above_minor=1900000", "--currency", "KES", "--as", "chief"
    )
    assert changed.exit_code == 0, changed.output
    shown = fraud(cluster, "thresholds", "show").output
    assert " by chief" in shown
    assert "two_person_above_minor = 1900000" in shown
    try:
        before = waiting(cluster)
        processes.kill(cluster.pid_file(FRAUD))
        assert pay(operator, payer, payee, 2_000_000).status_name == "held_for_review"
        (held,) = [payment for payment in waiting(cluster) if payment not in before]
        first = fraud(cluster, "release", held, "--as", "amina", "--comment", "she called")
        assert first.output == "amina says release; 1 other analyst must agree\n"
        assert "- amina says release: she called" in fraud(cluster, "show", held).output
        assert balance_minor(operator, payee) == 1_000_000
        assert fraud(cluster, "release", held, "--as", "baraka").output.startswith("released by baraka, position ")
        assert balance_minor(operator, payee) == 3_000_000
    finally:
        raised = fraud(cluster, "thresholds", "set", "two_person_above_minor=5000000", "--as", "amina")
        assert "the change waits for another person: proposal " in raised.output
        proposal_id = raised.output.split()[7]
        assert (
            "another person" in result_of(cluster, "proposal", "approve", proposal_id, "--as", "amina", "--yes").output
        )
        approved = result_of(cluster, "proposal", "approve", proposal_id, "--as", "baraka", "--yes")
        assert approved.exit_code == 0, approved.output
        assert "-two_person_above_minor = 1900000\n" in approved.output
        assert "+two_person_above_minor = 5000000\n" in approved.output
        assert "two_person_above_minor = 5000000" in fraud(cluster, "thresholds", "show").output
        start_service(cluster, FRAUD)


def test_an_id_of_no_payment_is_one_line(cluster: Layout, operator: Caller) -> None:
    for command in ("show", "release", "refuse"):
        result = fraud(cluster, command, "ff" * 16)
        assert result.exit_code == 1
        assert result.output.startswith("Error: ")
        assert len(result.output.splitlines()) == 1


def test_models_change_while_the_sidecar_runs(cluster: Layout, operator: Caller, tmp_path: Path) -> None:
    processes.kill(cluster.pid_file(FRAUD))
    lifecycle.up(cluster, lambda _: None, seed=False)  # a new sidecar has had no other model
    shown = fraud(cluster, "model")
    assert shown.exit_code == 0, shown.output
    first = shown.output.split()[1].rstrip(",")
    nothing = fraud(cluster, "model", "--roll-back")
    assert nothing.exit_code == 1
    assert "there is no model to roll back to" in nothing.output
    challenged = fraud(cluster, "model", "--challenge", str(SHIPPED))
    assert f"challenger {first}, in shadow mode" in challenged.output
    used = fraud(cluster, "model", "--use", str(SHIPPED))
    assert f"previous {first}, for a roll-back" in used.output
    bad = fraud(cluster, "model", "--use", str(tmp_path))
    assert bad.exit_code == 1
    assert "model_dir" in bad.output
    assert fraud(cluster, "model", "--roll-back").exit_code == 0
    assert fraud(cluster, "model", "--roll-back", "--use", str(SHIPPED)).exit_code == 2
    protection = sha256_of(PROTECTION / "model.cbm")
    assert f"champion {protection[:8]}" in fraud(cluster, "model", "--protection").output
    assert sha256_of(cluster.own_fraud_model / "model.cbm") == protection  # A restart loads this copy.
    assert f"champion {first}" in fraud(cluster, "model", "--roll-back").output
    assert not cluster.own_fraud_model.exists()
