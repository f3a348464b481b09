"""This module defines the settings that an outbox gets from its configuration."""

from __future__ import annotations

import math
from dataclasses import dataclass

from ussd_edge.sms.formatting import Style
from ussd_edge.sms.limits import AGE_S_DEFAULT, SENDERS_DEFAULT


@dataclass(frozen=True, slots=True)
class OutboxSettings:
    """An outbox's settings. The starting point applies only while the store has no cursor."""

    style: Style
    from_beginning: bool = False  # start at the beginning of the log, not at its end
    from_ns: int = 0  # if set, start at this time
    age_s_max: int = AGE_S_DEFAULT
    senders: int = SENDERS_DEFAULT  # for each shard
    texts_per_second_max: float = math.inf  # for all shards together
