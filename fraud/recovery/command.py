"""Implements `kibubu fraud trial --recovery`."""

from __future__ import annotations

import json
import math
import tomllib
from fractions import Fraction
from pathlib import Path

from msgspec.structs import asdict, replace

from fraud.model import SHIPPED, Model, load_model
from fraud.recovery.behaviour import SCAM, TAKEOVER
from fraud.recovery.defences import Defend, protected
from fraud.recovery.measure import BASELINE, CUSTOMERS, SEEDS, RecoveryTrial, released, summarise
from fraud.trial import Figures, Table, in_words
from kibubu_client.currencies import CURRENCIES
from kibubu_client.default_amounts import KES_REFERENCE_MINOR, reference_minor
from node.protection_settings import Protection, protection_from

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
_OFF: dict[str, dict[str, int]] = {
    "reports": {"report_hold_h": 0},
    "waits": {"wait_h": 0, "reported_wait_h": 0},
    "cooling-off": {"cooling_days": 0},
    "own limits": {"own_limit_raise_h": 0},
    "identity checks": {name: 0 for name in Protection.__struct_fields__ if name.startswith("id_check_")},
    "scam warnings": {"warns_of_scams": False},
    "the own-bank exemption": {"exempts_own_bank": False},
}
_TARGETS = {
    TAKEOVER: (0.25, 0.1),
    SCAM: (0.5, 0.25),
    "interrupted_share": (0.02, 0.01),
    "delayed_money_share": (0.01, 0.003),
}


def settings_in(source: str) -> Protection:
    """Return the default settings, or a document's with its amounts scaled to KES. Raises ValueError or OSError."""
    if source == "default":
        return Protection()
    try:
        table = tomllib.loads(Path(source).read_text(encoding="utf-8-sig"))
        if (currency := CURRENCIES.get(str(table.get("currency")))) is None:
            raise ValueError("currency: must be a known currency code")
        settings = protection_from(table, currency)
    except ValueError as error:
        raise ValueError(f"{source}: {error}") from error
    scale = Fraction(KES_REFERENCE_MINOR, reference_minor(currency))
    amounts = {name: math.ceil(value * scale) for name, value in asdict(settings).items() if name.endswith("_minor")}
    return replace(settings, **amounts)


def ablations(model: Model | None, settings: Protection) -> dict[str, Defend]:
    """Return the defences without each control that is on, and with own limits if they are off."""
    changed = {f"without {name}": replace(settings, **fields) for name, fields in _OFF.items()}
    changed["with own limits"] = replace(settings, own_limit_raise_h=settings.own_limit_raise_h or 48)
    return {name: protected(model, one) for name, one in changed.items() if one != settings} | {
        "without reviews of waiting payments": protected(model, settings, reviews_waits=False),
        "without learning from reports": protected(model, settings, learns=False),
        "without any control": released(model),
    }


def try_recovery(
    folder: Path | None, seeds: str, customers: int, seed: int, settings: Protection | None = None, *,
    ablates: bool = False,
) -> tuple[list[Table], Figures]:  # fmt: skip
    """Run the named seeds, or else one population, and return tables and raw figures. Raises ModelError.

    Without `folder` no model decides, and without `settings` the rules are those of 0.3.0.
    """
    model, customers = load_model(folder) if folder else None, CUSTOMERS if seeds in SEEDS else customers
    variants = ablations(model, settings) if settings and ablates else {}
    defences = {"chosen": protected(model, settings) if settings else released(model), **variants}
    if seeds != "reporting" and (settings or folder != SHIPPED):
        defences["baseline"] = released(load_model(SHIPPED))
    trials = (RecoveryTrial(customers, one) for one in SEEDS.get(seeds, (seed,)))
    results = [{name: trial.run(defend) for name, defend in defences.items()} for trial in trials]
    played = {name: summarise([one[name] for one in results]) for name in defences}
    figures = {"model": model.sha256[:8] if model else "", "customers": customers, **played["chosen"]}
    tables = tables_of(figures)
    if baseline := json.loads(BASELINE.read_bytes()) if seeds == "reporting" else played.get("baseline"):
        figures["baseline"] = headline(baseline)
        tables.append(target_table(figures, baseline))
    if settings:
        figures["protection"] = asdict(settings)
    if variants:
        figures["variants"] = {name: headline(played[name]) for name in variants}
        tables.append(ablation_table(figures))
    return tables, figures


def headline(figures: Figures) -> dict[str, float]:
    """Return the four shares that have targets."""
    shares = {name: loss["lost_share"] for name, loss in figures["losses"].items()}
    shares |= {name: cost["mean"] for name, cost in figures["costs"].items()}
    return {name: shares.get(name, 0.0) for name in _TARGETS}


def target_table(figures: Figures, baseline: Figures) -> Table:
    """The targets for losses are fractions of the loss under 0.3.0, and those for costs are absolute."""
    rows, earlier = [["", "0.3.0", "measured", "ratio", "required", "goal", "result"]], headline(baseline)
    for name, share in headline(figures).items():
        required, goal = (one * (1 if name in _COSTS else earlier[name]) for one in _TARGETS[name])
        result = "goal met" if share <= goal else "met" if share <= required else "missed"
        ratio = f"{share / earlier[name]:.2f}" if earlier[name] else "-"
        measured = [f"{earlier[name]:.2%}", f"{share:.2%}", ratio]
        rows.append([_title(name), *measured, f"{required:.2%}", f"{goal:.2%}", result])
    return rows


def ablation_table(figures: Figures) -> Table:
    whole = headline(figures)
    rows = [
        ["controls, and the change in points", *map(_title, whole)],
        ["as set", *(f"{one:.2%}" for one in whole.values())],
    ]
    for control, shares in figures["variants"].items():
        cells = (f"{shares[name]:.2%} ({100 * (shares[name] - one):+.2f})" for name, one in whole.items())
        rows.append([control, *cells])
    return rows


def _title(name: str) -> str:
    return _COSTS.get(name, f"lost to {name}")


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
