"""What an outbox is told by its configuration, once that is read."""

from __future__ import annotations

import math
from dataclasses import dataclass

from ussd_edge.sms.limits import AGE_S_DEFAULT, SENDERS_DEFAULT
from ussd_edge.sms.writing import Style


@dataclass(frozen=True, slots=True)
class OutboxSettings:
    """The starting point applies only while the store has no cursor."""

    style: Style
    from_beginning: bool = False  # of the log; else from the first start on
    from_ns: int = 0  # or from this time on
    age_s_max: int = AGE_S_DEFAULT
    senders: int = SENDERS_DEFAULT  # of each shard
    texts_per_second_max: float = math.inf  # of all shards together
