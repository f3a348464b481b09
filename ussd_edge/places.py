"""Where a session stands. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from ussd_edge.menu.marks import Input, stoppable_s, text_of
from ussd_edge.menu.resuming import GO_ON, START_AGAIN
from ussd_edge.sessions import Dropped, Origin


@dataclass(frozen=True, slots=True)
class Place:
    """Where a session stands, its newest input included. `offered`: the phone was asked whether to go on with it."""

    origin: Origin
    inputs: tuple[Input, ...]
    offered: Dropped | None = None
    pin_dialled: bool = False  # what was dialled had a PIN in it; nothing of it is used
    is_unknown: bool = False  # nothing is kept of it: it begins, or what was kept is lost


def chosen(place: Place) -> Place:
    """The place after the phone has said whether it goes on with what was dropped; the same while it has not."""
    dropped = place.offered
    if dropped is None:
        return place
    if stoppable_s(dropped.inputs):  # a payment that may still be stopped: there is no time for a question
        return Place(dropped.origin, dropped.inputs + place.inputs)
    for at, raw in enumerate(place.inputs):
        if text_of(raw) == GO_ON and not dropped.looks:
            return Place(dropped.origin, dropped.inputs + place.inputs[at + 1 :])
        if text_of(raw) in START_AGAIN:
            return Place(place.origin, place.inputs[at + 1 :])
    return place
