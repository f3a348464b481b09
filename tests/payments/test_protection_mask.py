"""The fast path skips customer protection outside `may_concern`, so that mask must miss no obstacle."""

import random

import numpy as np

from node.ledger import features as f
from node.ledger.columns import COLUMN_COUNT
from node.ledger.usage import SIM_SHIFT, TIER
from node.protection import DAY_NS, NO_OBSTACLES, Exit, Facts, may_concern, obstacles
from node.protection_settings import Protection

NOW_NS = 20_000 * DAY_NS


def test_mask_includes_every_obstacle_but_not_everything():
    rng, settings, seen = random.Random(1), Protection(), set()
    for _ in range(3_000):
        rows = np.zeros((2, COLUMN_COUNT), np.int64)
        swapped_ns, reset_ns = (NOW_NS - rng.randrange(400) * f.HOUR_NS for _ in range(2))
        earlier_minor, amount_minor = (int(10 ** rng.uniform(3, 7.3)) for _ in range(2))
        rows[0, TIER], rows[0, f.PIN_SET] = swapped_ns // 10**9 << SIM_SHIFT, reset_ns
        f.update(rows, 0, 1, earlier_minor, 2, NOW_NS - DAY_NS)
        f.update(rows, 0, 1, 1, 2, NOW_NS)  # The sums decay only at a payment.
        probability = rng.choice((None, rng.random() ** 4))
        facts = Facts(
            NOW_NS, amount_minor, rng.choice([*Exit]), False, swapped_ns, reset_ns, *[earlier_minor] * 3,
            probability=probability,
        )  # fmt: skip
        mask = may_concern(
            settings, rows[:1], np.array([amount_minor]), probability and np.array([probability]), NOW_NS
        )
        seen.add((obstacles(settings, facts) != NO_OBSTACLES, bool(mask[0])))
    assert seen == {(True, True), (False, True), (False, False)}
