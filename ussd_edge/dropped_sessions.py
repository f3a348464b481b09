"""This module stores each phone's last session for its next dial.

An edge cannot know whether a screen arrived, so every session counts as dropped. An unfinished session is stored to be
resumed, and one that ended with a payment is stored to repeat its result.
"""

from __future__ import annotations

from ussd_edge.limits import RESUME_S_MAX
from ussd_edge.menu.answers import NOT_APPLIED, PROCESSING, SESSION_LOST, UNKNOWN
from ussd_edge.menu.marks import stoppable_s
from ussd_edge.menu.paging import Screen
from ussd_edge.records import Records
from ussd_edge.sessions import DroppedSession, Origin, StoredSession
from ussd_edge.store import StoreDownError

# After these outcomes the stored session stays, so that the next dial can report the real result. That includes a
# customer who reads "we still do not know" and leaves by Exit.
_OPEN_ENDS = frozenset({UNKNOWN, NOT_APPLIED, SESSION_LOST, "exit"})


class DroppedSessions:
    """Stores and finds dropped sessions. If the store is down, a phone starts a new session."""

    def __init__(self, records: Records) -> None:
        self._records, self._clock_ms = records, records.clock_ms

    async def remember(self, msisdn: str, origin: Origin, screen: Screen) -> None:
        try:
            if (kept := self._kept(origin, screen)) is not None:
                await self._records.put(("dropped", msisdn), kept, RESUME_S_MAX)
            elif screen.outcome not in _OPEN_ENDS:
                await self._records.drop(("dropped", msisdn))
        except StoreDownError:
            pass

    async def before(self, msisdn: str, origin: Origin) -> DroppedSession | None:
        """Return the phone's session before the one with this origin, or None."""
        try:
            kept = await self._records.get(("dropped", msisdn), StoredSession, RESUME_S_MAX)
        except StoreDownError:
            return None
        if kept is None or (kept.origin.has_id_of(origin) and not origin.follows_ms):
            return None
        return DroppedSession(
            kept.origin, kept.inputs, kept.at_ms if kept.tried else 0, bool(kept.recap), kept.recap, kept.at_ms
        )

    async def has_other_layout(self, msisdn: str) -> bool:
        """Return whether an edge with another menu layout or session key showed the phone's last screen."""
        try:
            return await self._records.is_foreign(("dropped", msisdn))
        except StoreDownError:
            return False

    def _kept(self, origin: Origin, screen: Screen) -> StoredSession | None:
        if screen.outcome == PROCESSING and screen.ends:  # the next dial asks the ledger whether it was delivered
            return StoredSession(origin, screen.path[:-1], self._clock_ms(), tried=True)
        if screen.recap:  # an edge of an earlier release ignores `recap` and uses the path
            return StoredSession(origin, screen.path[:-1] if screen.ends else (), self._clock_ms(), recap=screen.recap)
        if screen.depth:
            return StoredSession(origin, screen.path, self._clock_ms())
        if screen.outcome == UNKNOWN and not stoppable_s(screen.path[:-1]):
            return StoredSession(origin, screen.path[:-1], self._clock_ms(), tried=True)
        return None
