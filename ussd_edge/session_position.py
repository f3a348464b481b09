"""This module defines a session's current state, and applies the customer's choice after a dropped session."""

from __future__ import annotations

from msgspec import Struct

from ussd_edge.menu.marks import Input, stoppable_s, text_of
from ussd_edge.menu.paging import NEXT
from ussd_edge.menu.state import GO_ON
from ussd_edge.sessions import DroppedSession, Origin


class SessionPosition(Struct, frozen=True, gc=False):
    """A session's origin and inputs, including the newest.

    `offered` is the dropped session that the first screen recaps.
    """

    origin: Origin
    inputs: tuple[Input, ...]
    offered: DroppedSession | None = None
    pin_dialled: bool = False  # the dialled code contained a PIN, so none of it is used
    is_unknown: bool = False  # nothing is stored for this session: it is new, or its record was lost
    is_repeated: bool = False  # the store failed over, so the newest input is ignored
    is_resumed: bool = False  # the customer resumed this session with GO_ON


def after_resume_choice(place: SessionPosition) -> SessionPosition:
    """Return the session after the first screen that recaps a dropped session.

    GO_ON resumes the dropped session, and every other key begins a new one. Nothing changes while the customer turns
    pages or checks the payment again.
    """
    dropped = place.offered
    if dropped is None:
        return place
    for at, raw in enumerate(place.inputs):
        if text_of(raw) == GO_ON and not dropped.looks:
            stops = stoppable_s(dropped.inputs)  # then GO_ON itself is the resumed session's next input
            return SessionPosition(
                dropped.origin, dropped.inputs + place.inputs[at if stops else at + 1 :], is_resumed=True
            )
        if text_of(raw) not in (NEXT, GO_ON):
            # All inputs keep their positions, so that a payment has the same ID even if the offer is lost.
            return SessionPosition(place.origin, place.inputs)
    return place
