"""Writes a model card, as JSON for programs (card.json, metrics.json) and as Markdown for people (CARD.md)."""

from __future__ import annotations

import json
from itertools import product
from pathlib import Path
from typing import Any

from jinja2 import Environment, PackageLoader, StrictUndefined, select_autoescape

from fraud import friction, trial
from fraud.model import CARD_FILE, CARD_TEXT, METRICS_FILE
from fraud.simulate.check import ASSUMED
from fraud.simulate.incident import MULE_RAILS_SHARE, RETRIES_MAX
from fraud.simulate.incident_plans import SCAM_RAILS, THEFT_RAILS
from fraud.stakes import Stakes, stakes_in
from fraud.trial import TARGETS, Table, in_words
from node.ledger.fraud_costs import Costs, challenge_probability, hold_probability

Card = dict[str, Any]
_TEMPLATES = Environment(
    loader=PackageLoader("fraud", ""), autoescape=select_autoescape(), undefined=StrictUndefined, trim_blocks=True,
    keep_trailing_newline=True,
)  # fmt: skip
_TEMPLATES.filters["as"] = format


def write_card(card: Card, folder: Path) -> None:
    (folder / CARD_FILE).write_text(json.dumps(card, indent=1) + "\n", encoding="utf-8")
    (folder / METRICS_FILE).write_text(json.dumps(card["report"], indent=2) + "\n", encoding="utf-8")
    (folder / CARD_TEXT).write_text(card_text(card), encoding="utf-8")


def card_text(card: Card) -> str:
    return _TEMPLATES.get_template("card.md.template").render(
        card, trial_tables=_markdown(_trial_tables(card)), later_tables=_markdown(later_tables(card["report"])),
        thresholds=_markdown([_thresholds(Costs(**card["costs"]), stakes_in(card))]), assumed=ASSUMED,
        retries=RETRIES_MAX, theft_rails=sum(THEFT_RAILS.values()), scam_rails=sum(SCAM_RAILS.values()),
        mule_rails=MULE_RAILS_SHARE, victims_target=TARGETS["victims"],
    )  # fmt: skip


def _trial_tables(card: Card) -> list[Table]:
    if "trial" not in card:
        return []
    models = {"this model": card["trial"]} | card.get("earlier_trials", {})
    return [trial.target_table(models), trial.route_table(models), *trial.detail_tables(card["trial"])]


def later_tables(report: Card) -> list[Table]:
    kinds = [["kind of fraud", "payments", "held or refused", "money held, refused or challenged"]]
    for name, count in report["frauds_by_typology"].items():
        shares = (f"{report[key][name]:.1%}" for key in ("recall_by_typology", "value_met_by_typology"))
        kinds.append([in_words(name), f"{count:,}", *shares])
    rarer = [["fraud rate, real and configured", "honest payments flagged", "victims' money flagged", "precision"]]
    for row in report["at_fraud_shares"]:
        shares = (f"{row[key]:.1%}" for key in ("value_met_share", "precision"))
        rarer.append([f"1 in {1 / row['fraud_share']:,.0f}", f"{row['honest_met_share']:.4%}", *shares])
    groups = report["honest_by_group"]
    return [kinds, *([friction.rows_of(groups, report["days"])] if groups else []), rarer]


def _thresholds(costs: Costs, stakes: Stakes) -> Table:
    rows = [["amount in KES", "challenged from a probability of", "held from, if no challenge is possible"]]
    shares = {"": 1.0}
    if stakes.inside_share < 1:
        shares = {" that leaves the cluster": 1.0, " to a wallet, till or paybill": stakes.inside_share}
    for (payee, share), amount in product(shares.items(), (100, 1_000, 10_000, 100_000)):
        stake_minor = share * (amount * 100 + stakes.harm_minor)
        thresholds = (threshold(stake_minor, costs) for threshold in (challenge_probability, hold_probability))
        rows.append([f"{amount:,}{payee}", *(f"{threshold:.4f}" for threshold in thresholds)])
    return rows


def _markdown(tables: list[Table]) -> str:
    return "\n\n".join(
        "\n".join(f"| {' | '.join(row)} |" for row in (header, ["---"] * len(header), *rows))
        for header, *rows in tables
    )
