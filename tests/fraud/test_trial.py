"""The shipped model with the shipped thresholds, in closed loop: one run in a small town for all bounds."""

from __future__ import annotations

from dataclasses import replace

import pytest
from click.testing import CliRunner

from cluster.cli import main
from fraud.card import card_text
from fraud.friction import AFTER_RESET
from fraud.model import CARD_TEXT, SECOND, SHIPPED, load_model
from fraud.trial import TARGETS, Figures, Trial, headline
from node.ledger.fraud_costs import Costs

pytestmark = [pytest.mark.long, pytest.mark.unhurried, pytest.mark.timeout(300)]
# Where a target is missed (see docs/staff/fraud-review.md), the bound keeps what is reached from getting worse.
CARD_BOUNDS = TARGETS | {
    "victims": 0.53, "take_over": 0.2, "day_by_day": 0.325, "usual_agent": 0.425, "after_reset_held": 0.101,
}  # fmt: skip
# The population of this test is half as large, so its figures vary more.
BOUNDS = CARD_BOUNDS | {
    "victims": 0.58, "take_over": 0.3, "primed": 0.38, "day_by_day": 0.42, "usual_agent": 0.52, "honest_met": 0.017,
    "after_reset_held": 0.14,
}  # fmt: skip


@pytest.fixture(scope="module")
def figures() -> Figures:
    return Trial(10_000, 2_024).run(load_model(SHIPPED))


@pytest.mark.parametrize("name", BOUNDS)
def test_the_bound_holds(figures: Figures, name: str) -> None:
    assert headline(figures)[name] < BOUNDS[name]


def test_no_group_is_met_much_more_often_in_a_month(figures: Figures) -> None:
    met = {name: group["payers_met_share"] for name, group in figures["month"].items()}
    assert met.pop(AFTER_RESET) < 0.4  # mostly by the cool-down's question
    assert max(met.values()) < 0.04


def test_a_model_that_stops_nothing_breaks_the_bounds() -> None:
    shares = headline(Trial(600, 1).run(load_model(SHIPPED), replace(Costs(), alert_from=1, challenge_from=1)))
    assert min(shares[name] for name in ("primed", "day_by_day", "usual_agent")) > 0.9


def test_the_card_is_of_the_shipped_thresholds() -> None:
    model = load_model(SHIPPED)
    assert model.costs == Costs()
    assert card_text(model.card) == (SHIPPED / CARD_TEXT).read_text(encoding="utf-8")
    assert [name for name, share in headline(model.card["trial"]).items() if share >= CARD_BOUNDS[name]] == []


def test_the_command_sets_the_released_model_beside_it() -> None:
    result = CliRunner().invoke(main, ["fraud", "trial", "--customers", "200", "--curve"])
    assert result.exit_code == 0, result.output
    for text in (load_model(SECOND).sha256[:8], "a fifth each day", "mules' onward transfers", "1 in 100,000"):
        assert text in result.output
    assert CliRunner().invoke(main, ["fraud", "trial", "--model", "nowhere"]).output.startswith("Error: nowhere")
