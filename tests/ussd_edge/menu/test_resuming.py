"""A payment that the ledger does not have may still be under way, for a while."""

from __future__ import annotations

import pytest

from tests.ussd_edge.phone import ENGLISH, OWN_NUMBER, answered
from ussd_edge.limits import UNSURE_S_MAX
from ussd_edge.menu.answers import NOT_MADE, Answer
from ussd_edge.menu.resuming import look_up
from ussd_edge.menu.state import Phone


@pytest.mark.parametrize(("tried_s", "is_check_only"), [(UNSURE_S_MAX - 0.001, True), (UNSURE_S_MAX, False)])
def test_it_can_be_resumed_only_when_it_surely_was_not_made(tried_s: float, is_check_only: bool) -> None:
    asking = look_up(("1", "0712000002", "500"), tried_s, Phone(OWN_NUMBER, {"en": ENGLISH}))
    assert answered(asking, lambda _: Answer(NOT_MADE)).is_check_only is is_check_only


def test_a_silent_ledger_has_not_said_that_nothing_was_paid() -> None:
    """An edge that died between PIN and answer has left no note of the try."""
    asking = look_up(("1", "0712000002", "500"), None, Phone(OWN_NUMBER, {"en": ENGLISH}))
    assert answered(asking, lambda _: Answer("unknown")).recap.startswith("We still do not know")
