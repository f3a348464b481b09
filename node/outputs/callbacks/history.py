"""Reads a business's callback deliveries, limited to those that the caller's API key may see."""

from __future__ import annotations

from bisect import bisect_left
from itertools import islice

from kibubu.business.v1 import callbacks_pb2 as pb
from kibubu.business.v1.common_pb2 import REASON_NOT_FOUND
from kibubu.business.v1.keys_pb2 import RIGHT_READ, Key

from node.outputs.callbacks.limits import LIST_WALK_MAX, VERSIONS_SHOWN_MAX
from node.outputs.callbacks.records import DELIVERY, OUTBOX, delivery_key
from node.service.operations.refusals import RefusedError
from node.storage.books.ledger_store import LedgerStore


class DeliveryHistory:
    def __init__(self, store: LedgerStore, business: str, key: Key | None) -> None:
        """An operator passes no key, and may see all deliveries."""
        self._store, self._business, self._key = store, business, key
        self._accounts = {one.account_number for one in key.accounts} if key and RIGHT_READ in key.rights else set()

    def one(self, number: int) -> pb.Delivery:
        delivery = self._read(number)
        if not delivery.number or not self._is_visible(delivery):
            raise RefusedError(REASON_NOT_FOUND, "number", "there is no such delivery")
        return delivery

    def attempts(self, number: int) -> list[pb.Attempt]:
        """Return the delivery's attempts, newest first."""
        versions = DELIVERY.versions(self._store, delivery_key(self._business, number), limit=VERSIONS_SHOWN_MAX)
        deliveries = (version.value for version in versions)
        return list({one.attempts: one.last_attempt for one in deliveries if one.attempts}.values())

    def page(
        self, wanted: pb.ListDeliveriesRequest | pb.ResendDeliveriesRequest, size: int
    ) -> tuple[list[pb.Delivery], int]:
        """Return a page of deliveries, oldest first, and the number after which the next page starts, or 0 at the
        end.
        """
        last = OUTBOX.read_or_empty(self._store, self._business).deliveries
        numbers = range(wanted.after_number + 1, last + 1)
        first = bisect_left(numbers, wanted.since_time_ns, key=lambda number: self._read(number).queue_time_ns)
        found, number = [], last
        for number in numbers[first : first + LIST_WALK_MAX]:
            delivery = self._read(number)
            if wanted.state in (pb.DELIVERY_STATE_UNSPECIFIED, delivery.state) and self._is_visible(delivery):
                found.append(delivery)
                if len(found) == size:
                    break
        return found, number if number < last else 0

    def newest(self, size: int, before: int) -> tuple[list[pb.Delivery], int]:
        """Return the latest deliveries below a number, or of all if it is 0, and the number for the next page."""
        last = OUTBOX.read_or_empty(self._store, self._business).deliveries
        last = min(last, before - 1) if before else last
        numbers = range(last, max(last - LIST_WALK_MAX, 0), -1)
        found = list(islice(filter(self._is_visible, map(self._read, numbers)), size))
        oldest = found[-1].number if len(found) == size else min(numbers, default=0)
        return found, oldest if oldest > 1 else 0

    def _read(self, number: int) -> pb.Delivery:
        return DELIVERY.read_or_empty(self._store, delivery_key(self._business, number))

    def _is_visible(self, delivery: pb.Delivery) -> bool:
        return self._key is None or delivery.key_id == self._key.key_id or delivery.account_number in self._accounts
