"""Defines the fraud scripts of thieves who have the victim's phone or SIM and PIN, and who know the fraud rules.

Amounts and delays are random, so that the model cannot learn one fixed pattern.
"""

from __future__ import annotations

from fraud.simulate.incident import Actor, Incident, Result, Script
from fraud.simulate.life_events import TRIAL_AMOUNTS_MINOR
from fraud.simulate.population import COOL_DOWN_FROM_MINOR, COOL_DOWN_NS

_PATIENCE_MINUTES = (15, 180, 1_440, 1_440, 2_880)  # how long a mule waits before withdrawing


def at_once(theft: Incident) -> Script:
    rng = theft.rng
    if rng.random() < 0.4:
        theft.scene.reset_pin(theft.victim)
        yield theft.minutes(60)
    for _ in range(int(rng.choice([0, 0, 1, 2]))):
        yield from theft.take(theft.of_balance(0.25, 0.9))
        if rng.random() < 0.5:
            theft.change_mule()
    yield from theft.take(theft.of_balance(0.85, 1.0))


def prime(theft: Incident, actor: Actor = Actor.THIEF) -> None:
    """Make the mule a known payee of the victim, usually with a tiny payment and sometimes with an ordinary one."""
    rng = theft.rng
    amount_minor = (
        int(rng.choice(TRIAL_AMOUNTS_MINOR)) if rng.random() < 0.8 else theft.of_usual(0.3, 1) // 1_000 * 1_000
    )
    payee, kind = theft.route()
    if theft.scene.pay(theft, actor, theft.victim, payee or theft.clean_mule(), kind, amount_minor) is Result.PAID:
        theft.note_taken(amount_minor)


def primed(theft: Incident) -> Script:
    """Make the mule a known payee, wait, and take the rest.

    Some thieves wait out the week in which a payee counts as new.
    """
    rng = theft.rng
    theft.cash_after_minutes = rng.choice(_PATIENCE_MINUTES)
    for _ in range(int(rng.choice([1, 1, 1, 2, 3]))):
        prime(theft)
        days = int(rng.choice([0, 1, 2, 3, 8], p=[0.1, 0.6, 0.13, 0.1, 0.07]))
        yield theft.days(days) if days else theft.minutes(60)
    yield from _the_rest(theft)


def _the_rest(theft: Incident, agent: int = 0) -> Script:
    if theft.rng.random() < 0.3:
        yield from theft.take(theft.of_balance(0.3, 0.7), agent=agent)
        yield theft.minutes(90)
    yield from theft.take(theft.of_balance(0.8, 1.0), agent=agent)


def day_by_day(theft: Incident) -> Script:
    rng = theft.rng
    theft.cash_after_minutes = rng.choice(_PATIENCE_MINUTES)
    if rng.random() < 0.3:
        prime(theft)
        yield theft.days(1)
    days, changes_mules = int(rng.integers(4, 7)), rng.random() < 0.25
    daily_minor = theft.of_balance(0.9, 1.0) / days
    for _ in range(days):
        yield from theft.take(int(daily_minor * rng.uniform(0.8, 1.2)))
        yield theft.days(1)
        if changes_mules:
            theft.change_mule()


def after_reset(theft: Incident) -> Script:
    rng = theft.rng
    theft.cash_after_minutes = rng.choice(_PATIENCE_MINUTES)
    theft.scene.reset_pin(theft.victim)
    yield theft.minutes(60)
    opening = rng.random()
    if opening < 0.6:
        prime(theft)
    elif opening < 0.8:
        yield from theft.take(min(theft.of_balance(0.2, 0.6), int(COOL_DOWN_FROM_MINOR * rng.uniform(0.7, 0.99))))
    yield COOL_DOWN_NS
    yield theft.minutes(60) if rng.random() < 0.6 else theft.days(int(rng.integers(1, 4)))
    yield from _the_rest(theft)


def usual_agent(theft: Incident) -> Script:
    yield from _the_rest(theft, int(theft.rng.choice(theft.scene.population.home[theft.victim])))


def cut_up(theft: Incident) -> Script:
    rng = theft.rng
    theft.cash_after_minutes, pace_minutes = rng.choice(_PATIENCE_MINUTES), rng.choice([3, 30, 180])
    for _ in range(int(rng.integers(5, 13))):
        yield from theft.take(theft.of_usual(1, 4))
        yield theft.minutes(pace_minutes)
        if rng.random() < 0.25:
            theft.change_mule()


def airtime_drain(theft: Incident) -> Script:
    """Buy airtime in ordinary amounts for other numbers or, one time in four, for the stolen SIM itself."""
    rng = theft.rng
    theft.is_to_own_phone = rng.random() < 0.25
    if rng.random() < 0.5:
        theft.scene.reset_pin(theft.victim)
        yield theft.minutes(45)
    pace_minutes = rng.choice([0.5, 0.5, 20, 180])
    for _ in range(int(rng.integers(4, 12))):
        amount_minor = int(rng.choice([10_000, 25_000, 50_000, 100_000, 200_000]))
        yield from theft.take(amount_minor)
        yield theft.minutes(pace_minutes)
        if rng.random() < 0.25:
            theft.change_mule()
