"""Tests the download of a business's payments of one day."""

from types import SimpleNamespace

import pytest
from kibubu.business.v1.keys_pb2 import KeyAccount
from kibubu.feed.v1 import feed_pb2

from console.business.today import _sheet


@pytest.mark.parametrize(("ending", "states"), [("csv", ["Refused", "Reserved"]), ("pdf", ["Failed", "On hold"])])
def test_the_csv_keeps_the_states_that_released_programs_read(ending, states):
    rows = [
        {"time_ns": 1, "receipt": "", "kind": 1, "reference": "", "state": state}
        for state in (feed_pb2.PAYMENT_STATE_HELD, feed_pb2.PAYMENT_STATE_REFUSED)
    ]
    lines = [SimpleNamespace(row=row, name="", number="", amount_minor=-100) for row in rows]
    sheet = _sheet(SimpleNamespace(say=str), KeyAccount(currency="KES"), "2027-01-31", lines, ending)
    assert [row[6] for row in sheet.rows] == states
