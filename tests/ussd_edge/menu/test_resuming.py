"""A payment that the ledger does not have may still be under way, for a while."""

from __future__ import annotations

import pytest

from tests.ussd_edge.phone import ENGLISH, OWN_NUMBER
from ussd_edge.limits import UNSURE_S_MAX
from ussd_edge.menu.asks import NOT_MADE, Answer, AskLeft
from ussd_edge.menu.resuming import Left, left


@pytest.mark.parametrize(("tried_s", "looks"), [(UNSURE_S_MAX - 0.001, True), (UNSURE_S_MAX, False)])
def test_it_can_be_resumed_only_when_it_surely_was_not_made(tried_s: float, looks: bool) -> None:
    conversation = left(Left(("1", "0712000002", "500"), tried_s), OWN_NUMBER, {"en": ENGLISH}, "en")
    assert isinstance(next(conversation), AskLeft)
    with pytest.raises(StopIteration) as stop:
        conversation.send(Answer(NOT_MADE))
    assert stop.value.value.looks is looks
