"""A number that the screen did not list is asked for again."""

from __future__ import annotations

import pytest

from tests.service.leader import Leader
from tests.service.one_node import PIN
from tests.ussd_edge.golden import PHONES
from tests.ussd_edge.wires import AfricasTalking, Arkesel


@pytest.mark.parametrize("wire", [AfricasTalking, Arkesel])
async def test_a_wrong_number_does_not_end_stopping_or_declining(streets, wire):
    streets.town.lead(Leader(streets.town.node, stop_s=30))
    shop = next(number for name, number in PHONES.items() if "shop" in name.lower())
    async with streets.edge() as edge:
        await wire(session="send").journey(edge, "1", "0712000002", "500", PIN)
        await wire(shop).journey(edge, "11", "3", "0712000001", "50", PIN)
        for key, expected in (("7", "Stopped."), ("4", "Decline request 1?")):
            phone = wire(session=key)
            listed = (await phone.journey(edge, "9", key)).text.split("\n")[1]
            number = listed.partition(":")[0]
            assert listed in (await phone.type(edge, "998" if number == "999" else "999")).text
            assert expected in (await phone.type(edge, number)).text
