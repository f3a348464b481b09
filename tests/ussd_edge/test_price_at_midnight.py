"""A price that changes between the screen and the PIN, on the real ledger: nothing is paid at the new one unseen."""

from __future__ import annotations

from datetime import date

import pytest

from node.payments.tariffs import DatedTariffs, tariff_of
from node.storage.tariff_files import SAMPLE_FOLDER
from tests.service.leader import Leader
from tests.service.one_node import PIN
from tests.ussd_edge.streets import Streets
from tests.ussd_edge.wires import WIRES, Wire
from ussd_edge.menu import texts


@pytest.mark.parametrize("wire", WIRES, ids=lambda wire: wire.__name__)
async def test_a_new_price_is_shown_before_it_is_paid(
    wire: type[Wire], streets: Streets, monkeypatch: pytest.MonkeyPatch
) -> None:
    body = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_bytes()
    dearer = body.replace(b"2023-07-29", str(date(2026, 11, 25)).encode()).replace(b"[101, 500, 7]", b"[101, 500, 8]")
    tariffs = DatedTariffs.of([tariff_of(body, "old"), tariff_of(dearer, "new")])
    monkeypatch.setattr("tests.service.leader.tariffs_with_stop", lambda _: tariffs)
    streets.town.lead(Leader(streets.town.node))
    streets.pass_s(15 * 3_600 - 5)  # to five seconds before midnight
    async with streets.edge() as edge:
        phone = wire()
        assert "Fee KES 7.00." in (await phone.journey(edge, "1", "0712000002", "500")).text
        streets.pass_s(10)
        anew = await phone.type(edge, PIN)
        assert anew.text.startswith(f"{texts.PRICE_CHANGED}\nSend KES 500.00 to Otieno 0712000002? Fee KES 8.00.")
        assert streets.balance("wanjiku") == 1_000_000
        streets.pass_s(5)
        assert "Fee 8.00." in (await phone.type(edge, PIN)).text
    assert streets.balance("wanjiku") == 949_200
