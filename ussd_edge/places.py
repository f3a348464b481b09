"""Where a session stands. Pure."""

from __future__ import annotations

from msgspec import Struct

from ussd_edge.menu.marks import Input, stoppable_s, text_of
from ussd_edge.menu.paging import NEXT
from ussd_edge.menu.walk import GO_ON
from ussd_edge.sessions import Dropped, Origin


class SessionPosition(Struct, frozen=True, gc=False):
    """Where a session stands, its newest input included. `offered`: the first screen tells of that session."""

    origin: Origin
    inputs: tuple[Input, ...]
    offered: Dropped | None = None
    pin_dialled: bool = False  # what was dialled had a PIN in it; nothing of it is used
    is_unknown: bool = False  # nothing is kept of it: it begins, or what was kept is lost
    is_repeated: bool = False  # the store has failed over, and the newest input is left out
    is_resumed: bool = False  # GO_ON led here


def chosen(place: SessionPosition) -> SessionPosition:
    """The place after the first screen that tells of a dropped session: GO_ON leads into that session, every other key
    begins a new one. The same place while pages are turned or the payment is looked up again."""
    dropped = place.offered
    if dropped is None:
        return place
    for at, raw in enumerate(place.inputs):
        if text_of(raw) == GO_ON and not dropped.looks:
            stops = stoppable_s(dropped.inputs)  # then the key itself is that session's next input
            return SessionPosition(
                dropped.origin, dropped.inputs + place.inputs[at if stops else at + 1 :], is_resumed=True
            )
        if text_of(raw) not in (NEXT, GO_ON):
            # All inputs keep their places, so that a payment has the same id if the offer is forgotten.
            return SessionPosition(place.origin, place.inputs)
    return place
