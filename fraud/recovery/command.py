"""Implements `kibubu fraud trial --recovery`."""

from __future__ import annotations

import json
from pathlib import Path

from fraud.model import load_model
from fraud.recovery.behaviour import SCAM, TAKEOVER
from fraud.recovery.measure import BASELINE, CUSTOMERS, SEEDS, RecoveryTrial, released, summarise
from fraud.trial import Figures
from fraud.trial_tables import Table, in_words

_COSTS = {
    "id_checks": "identity checks",
    "false_holds": "holds after false reports",
    "lock_outs": "wallets locked by strangers",
    "interrupted_share": "customers interrupted",
    "delayed_money_share": "money delayed or refused",
    "refused_money_share": "money refused",
    "unneeded_money_share": "money that waited, but was not needed at once",
    "cheated_money_share": "money lost to false reports",
    "daily_cases_per_analyst": "cases a day for each analyst",
}


def try_recovery(folder: Path, seeds: str, customers: int, seed: int) -> tuple[list[Table], Figures]:
    """Run the named seeds, or else one population, and return tables and raw figures. Raises ModelError."""
    model, customers = load_model(folder), CUSTOMERS if seeds in SEEDS else customers
    results = [RecoveryTrial(customers, one).run(released(model)) for one in SEEDS.get(seeds, (seed,))]
    figures = {"model": model.sha256[:8], "customers": customers, **summarise(results)}
    tables = tables_of(figures)
    if seeds == "reporting":
        earlier = json.loads(BASELINE.read_text(encoding="utf-8"))["losses"]
        rows = [
            [name, f"{figures['losses'][name]['lost_share'] / earlier[name]['lost_share']:.0%}"]
            for name in (TAKEOVER, SCAM)
        ]
        tables.append([["money lost to", "as a share of the loss under 0.3.0"], *rows])
    return tables, figures


def tables_of(figures: Figures) -> list[Table]:
    losses = [["fraud", "best tactic", "incidents", "taken", "lost after recovery", "spread", "lose over KES 10,000"]]
    for name, loss in figures["losses"].items():
        shares = (f"{loss[key]:.1%}" for key in ("taken_share", "lost_share", "spread", "large_loss_share"))
        losses.append([in_words(name), loss["tactic"] or "-", f"{loss['incidents']:,}", *shares])
    ends = [figures["losses"][name]["lost_minor_by_exit"] for name in (TAKEOVER, SCAM)]
    exits = [[name, *(f"{one[name] / max(1, sum(one.values())):.1%}" for one in ends)] for name in ends[0]]
    costs = [["cost, with counts for 1,000 honest customers in 15 days", "mean", "spread"]]
    for name, cost in figures["costs"].items():
        form = ".3%" if name.endswith("_share") else ".1f"
        costs.append([_COSTS.get(name, name), format(cost["mean"], form), format(cost["spread"], form)])
    return [losses, [["exit of the lost money", TAKEOVER, SCAM], *exits], costs]
