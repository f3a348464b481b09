"""Formats a trial's figures as tables, header first, for both the terminal and the model card."""

from __future__ import annotations

from collections.abc import Mapping

from fraud import friction
from fraud.trial import ALL, ROUTES, TARGETS, Figures, headline

Table = list[list[str]]
WORDS = {
    "take_over": "takeover: everything at once",
    "primed": "takeover: a little first, the rest later",
    "day_by_day": "takeover: a fifth each day",
    "after_reset": "takeover after a PIN reset",
    "sim_swap": "takeover after a SIM swap",
    "usual_agent": "withdrawal at the victim's usual agent",
    "cut_up": "many payments of the victim's usual size",
    "customer_care": "scam: a caller poses as customer care",
    "social": "scam: the victim is talked into paying",
    "fake_reversal": "scam: returning money that never arrived",
    "real_reversal": "scam: returning stolen money to a third number",
    "float_drain": "theft of an agent's float (deposits are never stopped)",
    "inside": "all fraud through a mule, an agent or a till",
    "by_bank": "all fraud through a bank",
    "by_wallet": "all fraud through another wallet",
    "by_airtime": "all fraud through airtime",
    "by_utility": "all fraud through an outside biller",
    "victims": "victims who lose most of what was at stake",
    ALL: "all customers' losses",
    "mule": "mules' onward transfers, of the money that reached them",
    "honest_met": "honest customers affected in 15 days",
    "first_days_held": "honest payments held in a new operator's first 3 days",
    "after_reset_held": "honest payments held in the day after a PIN reset",
}


def in_words(name: str) -> str:
    return WORDS.get(name, name.replace("_", " "))


def _percent(share: float | None) -> str:
    return "-" if share is None else f"{share:.{2 if share < 0.03 else 1}%}"


def targets(by_model: Mapping[str, Figures]) -> Table:
    rows = [["share of victims, of money lost, or of honest use affected", "target: under", *by_model]]
    for name, target in TARGETS.items():
        shares = (headline(figures).get(name) for figures in by_model.values())
        cells = (_percent(share) + (" (missed)" if share and share >= target else "") for share in shares)
        rows.append([in_words(name), f"{target * 100:g}%", *cells])
    return rows


def routes(by_model: Mapping[str, Figures]) -> Table:
    """Compare the models by the route on which the money leaves."""
    rows = [["victims who lose most of it, and money lost", *by_model]]
    for name in (*ROUTES, ALL):
        found = (figures["losses"].get(name) for figures in by_model.values())
        cells = (f"{loss['lost_half_share']:.1%}, {loss['gone_share']:.1%}" if loss else "-" for loss in found)
        rows.append([in_words(name), *cells])
    return rows


def losses(figures: Figures) -> Table:
    rows = [
        [
            "strategy",
            "incidents",
            "KES at stake",
            "taken from the victim",
            "lost",
            "standard error",
            "victims who lose most of it",
        ]
    ]
    for name, loss in figures["losses"].items():
        shares = (f"{loss[key]:.1%}" for key in ("taken_share", "gone_share", "gone_share_error", "lost_half_share"))
        rows.append([in_words(name), f"{loss['incidents']:,}", f"{loss['at_stake_minor'] // 100:,}", *shares])
    return rows


def _curve(title: str, runs: Mapping[str, Mapping[str, float]]) -> Table:
    rows = ([name, *(_percent(shares.get(target)) for target in TARGETS)] for name, shares in runs.items())
    return [[title, *map(in_words, TARGETS)], *rows]


def details(figures: Figures) -> list[Table]:
    curves = (("fraud_share", "by_fraud_share"), ("other assumption", "by_answers"))
    return [
        losses(figures),
        friction.rows_of(figures["month"], friction.MONTH_DAYS),
        *(_curve(title, figures[key]) for title, key in curves if key in figures),
    ]
