"""Divides the change feed into shards by account number, so that several subscribers can share the work."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

import numpy as np
from kibubu.feed.v1 import feed_pb2

from node.ledger.history import Int64s
from node.ledger.records import Records
from node.payments.kinds import KINDS
from node.service.limits import OUTBOX_SHARDS_MAX
from node.service.rpc.errors import InvalidRequestError


def table_of(numbers: Iterable[int]) -> Records:
    """Return a look-up table that is true for these 16-bit numbers."""
    return np.isin(np.arange(1 << 16), [*numbers])


# Indexed by kind. The other records are PIN checks for a balance enquiry or an account change, and move no money.
_IS_A_PAYMENT = table_of(KINDS)
_ENDS_ABROAD = table_of(kind for kind, terms in KINDS.items() if terms.ends_abroad)


@dataclass(frozen=True, slots=True, order=True)
class Shard:
    """The accounts whose number leaves the remainder `index` when divided by `count`."""

    index: int
    count: int

    @classmethod
    def of_key(cls, key: str) -> Shard:
        _, *numbers = key.split("/")
        return cls(*map(int, numbers)) if numbers else WHOLE

    def key(self, name: str) -> str:
        """Return the key of this shard's record. A single shard uses the bare name, as releases without shards did."""
        return name if self == WHOLE else f"{name}/{self.index}/{self.count}"

    def message(self) -> feed_pb2.Shard:
        return feed_pb2.Shard(index=self.index, count=self.count)

    def may_concern(self, records: Records) -> Any:
        """Return whether a payment, or each of an array of payments, may involve an account of this shard.

        International payments match every shard, because their records do not name the recipient.
        """
        payers, payees = (records[name].astype(np.int64) % self.count for name in ("payer_account", "payee_account"))
        return (payers == self.index) | (payees == self.index) | _ENDS_ABROAD[records["kind"]]

    def payments_in(self, records: Records, first: int) -> Int64s:
        """Return the offsets of this shard's payments among the records, starting at `first`."""
        wanted = _IS_A_PAYMENT[records["kind"][first:]]
        if self.count > 1:
            wanted &= self.may_concern(records[first:])
        return np.flatnonzero(wanted) + first


WHOLE = Shard(0, 1)


def shard_of(message: feed_pb2.Shard) -> Shard:
    """Convert a Shard message. Raise InvalidRequestError if its index or count is out of range."""
    shard = Shard(message.index, message.count or 1)
    if not shard.index < shard.count <= OUTBOX_SHARDS_MAX:
        raise InvalidRequestError(
            f"shard: the index must be below the count, and the count at most {OUTBOX_SHARDS_MAX}; got "
            f"index {message.index} and count {message.count}"
        )
    return shard
