"""Defines the fraud scripts: account takeovers, scams that persuade a victim to pay, and fraud involving agents.

In a takeover, the thief has the victim's phone or SIM and PIN, and knows the fraud rules. The other scripts need no
stolen PIN.

Amounts and delays are random, so that the model cannot learn one fixed pattern.
"""

from __future__ import annotations

from fraud.simulate.incident import Actor, Incident, Result, Script, resident
from fraud.simulate.look_alikes import TRIAL_AMOUNTS_MINOR
from fraud.simulate.population import COOL_DOWN_FROM_MINOR, COOL_DOWN_NS, DAY_NS, SEND, START_NS, TILL, rounded

_PATIENCE_MINUTES = (15, 180, 1_440, 1_440, 2_880)  # how long a mule waits before withdrawing
# amounts just above the boundaries of commission bands
BAND_FLOORS = (10_100, 50_100, 100_100, 150_100, 250_100, 350_100, 500_100)
CLAIMS_MINOR = (100_000, 150_000, 200_000, 250_000, 300_000, 500_000, 863_000)
GREEDY_AGENTS_ONE_IN = 12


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
    is_tiny = rng.random() < 0.8
    amount_minor = int(rng.choice(TRIAL_AMOUNTS_MINOR)) if is_tiny else theft.of_usual(0.3, 1) // 1_000 * 1_000
    payee, kind = theft.route()
    if theft.scene.pay(theft, actor, theft.victim, payee or theft.clean_mule(), kind, amount_minor) is Result.PAID:
        theft.note_taken(amount_minor)


def primed(theft: Incident) -> Script:
    """Make the mule a known payee, wait, and take the rest.

    Some thieves wait out the week in which a payee counts as new.
    """
    rng = theft.rng
    theft.cash_after_minutes = int(rng.choice(_PATIENCE_MINUTES))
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
    theft.cash_after_minutes = int(rng.choice(_PATIENCE_MINUTES))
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
    theft.cash_after_minutes = int(rng.choice(_PATIENCE_MINUTES))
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


def split_payments(theft: Incident) -> Script:
    rng = theft.rng
    theft.cash_after_minutes, pace_minutes = int(rng.choice(_PATIENCE_MINUTES)), int(rng.choice([3, 30, 180]))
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
    pace_minutes = float(rng.choice([0.5, 0.5, 20, 180]))
    for _ in range(int(rng.integers(4, 12))):
        amount_minor = int(rng.choice([10_000, 25_000, 50_000, 100_000, 200_000]))
        yield from theft.take(amount_minor)
        yield theft.minutes(pace_minutes)
        if rng.random() < 0.25:
            theft.change_mule()


def social(swindle: Incident) -> Script:
    """Persuade the victim to send one to three times their usual amount. Some victims pay again the same day."""
    for _ in range(1 + int(swindle.rng.random() < 0.3)):
        yield from swindle.take(swindle.of_usual(1, 3), Actor.DECEIVED)
        yield swindle.minutes(300)


def customer_care(swindle: Incident) -> Script:
    """Pose as customer care and have the victim move the balance to safety.

    Half of the scams start with a test payment.
    """
    if swindle.rng.random() < 0.5:
        prime(swindle, Actor.DECEIVED)
        yield swindle.minutes(5)
    yield from swindle.take(swindle.of_balance(0.4, 1.0), Actor.DECEIVED)


def fake_reversal(swindle: Incident) -> Script:
    """Claim by a fake SMS that money was sent by mistake, and ask for it back.

    All of a mule's victims get the same claim.
    """
    claimed_minor = CLAIMS_MINOR[swindle.mule % len(CLAIMS_MINOR)]
    yield from swindle.take(min(claimed_minor, swindle.of_usual(5, 7)), Actor.DECEIVED)


def real_reversal(swindle: Incident) -> Script:
    """Send the victim stolen money, and about half an hour later have nearly all of it forwarded to a third number."""
    scene, rng = swindle.scene, swindle.rng
    robbed = resident(scene.population, rng, scene.now_ns - 2 * DAY_NS)
    amount_minor = int(rounded(rng, swindle.of_usual(2, 12)))
    scene.fund(robbed, int(amount_minor * 1.1))
    yield swindle.minutes(90)
    if scene.pay(swindle, Actor.THIEF, robbed, swindle.victim, SEND, amount_minor) is Result.PAID:
        yield swindle.minutes(25)
        yield from swindle.take(int(amount_minor * rng.uniform(0.95, 1.0)), Actor.DECEIVED)


def fake_till(swindle: Incident) -> Script:
    """Have the victim pay a recently opened till that sells nothing and soon passes the money on."""
    scene, population = swindle.scene, swindle.scene.population
    whole_days = (scene.now_ns - START_NS) // DAY_NS  # so that one scammer's victims mostly pay the same till
    tills = population.merchants[population.joined_ns[population.merchants] < START_NS + whole_days * DAY_NS]
    youngest = tills[population.joined_ns[tills].argsort(kind="stable")][-max(1, len(tills) // 8) :]
    till = int(youngest[swindle.mule % len(youngest)])
    amount_minor = int(rounded(swindle.rng, swindle.of_usual(0.8, 4)))
    yield swindle.minutes(1)
    if scene.pay(swindle, Actor.DECEIVED, swindle.victim, till, TILL, amount_minor) is Result.PAID:
        swindle.note_taken(amount_minor, till)


def _greedy_agent(swindle: Incident) -> int:
    return int(swindle.rng.choice(swindle.scene.population.agents[::GREEDY_AGENTS_ONE_IN]))


def split_deposits(swindle: Incident) -> Script:
    """Have an agent split a deposit to earn more commission. Only the operator loses money."""
    rng, agent = swindle.rng, _greedy_agent(swindle)
    floor_minor = int(rng.choice(BAND_FLOORS))
    for _ in range(int(rng.integers(2, 7))):
        amount_minor = floor_minor + int(rng.choice([0, 900, 4_900, 9_900, int(rng.integers(0, 50)) * 100]))
        swindle.scene.pay(swindle, Actor.OWNER, agent, swindle.victim, SEND, amount_minor)
        yield swindle.minutes(2.5)


def direct_deposit(swindle: Incident) -> Script:
    """Have an agent deposit cash straight into a distant person's account, so that the operator loses the transfer
    fee.
    """
    yield swindle.minutes(1)
    amount_minor = int(rounded(swindle.rng, swindle.of_usual(0.5, 4)))
    swindle.scene.pay(swindle, Actor.OWNER, _greedy_agent(swindle), swindle.victim, SEND, amount_minor)


def float_drain(swindle: Incident) -> Script:
    """Trick an agent with fake confirmations into sending float to mules, up to three times."""
    rng = swindle.rng
    swindle.victim = int(rng.choice(swindle.scene.population.agents))
    for _ in range(int(rng.integers(1, 4))):
        yield from swindle.take(int(rng.uniform(1_000_000, 7_500_000)), Actor.DECEIVED)
        swindle.change_mule()
        yield swindle.minutes(8)
