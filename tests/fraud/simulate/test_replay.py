"""A simulated history follows from its seed, and holds every kind of fraud."""

from __future__ import annotations

from collections import Counter

import numpy as np
import pytest

from fraud.evaluate import (
    average_precision,
    leaky_features,
)
from fraud.friction import feature
from fraud.simulate import SimulatedHistory, Typology, simulate
from fraud.simulate.population import AIRTIME
from node.ledger import features


def test_a_history_is_its_seeds() -> None:
    first, again, other = simulate(300, 20, 1), simulate(300, 20, 1), simulate(300, 20, 2)
    assert np.array_equal(first.features, again.features)
    assert np.array_equal(first.typology, again.typology)
    assert len(first.typology) != len(other.typology)


def test_a_history_holds_every_kind_of_fraud_and_no_single_tell(history: SimulatedHistory) -> None:
    assert np.isfinite(history.features).all()
    assert (np.diff(history.times_ns) >= 0).all()
    assert set(Typology) - {Typology.FOUND} == set(history.typology.tolist())
    assert 0.0005 < history.fraud.mean() < 0.02
    assert leaky_features(history.features, history.fraud, features.FEATURE_NAMES) == []
    best = max(average_precision(history.fraud, column) for column in history.features.T)
    assert best < 0.5
    assert history.amounts_minor.max() <= 25_000_000  # the tariff's largest
    assert (history.amounts_minor % 100 == 0).all()
    assert ((history.cases > 0) == (history.typology > 0)).all()


@pytest.mark.parametrize(("customers", "days"), [(199, 60), (1_000, 9)])
def test_a_town_can_be_too_small(customers: int, days: int) -> None:
    with pytest.raises(ValueError, match="at least 200 customers and 10 days"):
        simulate(customers, days, 1)


def give_aways(history: SimulatedHistory) -> set[tuple[float, ...]]:
    """What crimes do five times or more and honest people never: by kind, with an amount, a size, or the parties."""
    kinds = history.kinds.tolist()
    parties = feature(history, "payer_kind") * 100 + feature(history, "payee_kind")
    alone = set()
    for values in (history.amounts_minor, np.log2(history.amounts_minor).round(), parties):
        counts = Counter(zip(history.fraud.tolist(), kinds, values.tolist(), strict=True))
        alone |= {key[1:] for key, count in counts.items() if key[0] and count >= 5 and (0, *key[1:]) not in counts}
    return alone


def test_whatever_criminals_do_honest_people_do_too(history: SimulatedHistory) -> None:
    assert give_aways(history) == set()
    assert give_aways(history.only((history.kinds != AIRTIME) | (history.fraud == 1)))


def test_in_a_new_town_nobody_has_a_past() -> None:
    new = simulate(300, 14, 1, is_new=True)
    inside = new.only(~np.isin(new.kinds, features.OUTSIDE_KINDS))  # an outside payee has no known age
    for age in ("payer_age_h", "payee_age_h"):
        assert feature(inside, age).max() <= 14 * 24
