"""The octets of a submit_sm, beside those that smpplib makes."""

from __future__ import annotations

import pytest
from smpplib import consts, smpp

from ussd_edge.smpp.link import Login
from ussd_edge.sms.gateways.smpp import SmppSettings, SubmitSm


@pytest.mark.parametrize(("sender", "ton"), [("KIBUBU", 5), ("234", 3), ("K" * 20, 5), ("K" * 21, 5)])
@pytest.mark.parametrize(("coding", "esm_class", "reports"), [(0, 0, False), (8, consts.SMPP_GSMFEAT_UDHI, True)])
def test_they_are_the_same(sender: str, ton: int, coding: int, esm_class: int, reports: bool) -> None:
    part = bytes(range(160))
    pdu = smpp.make_pdu(
        "submit_sm", need_sequence=False, source_addr_ton=ton, source_addr=sender, dest_addr_ton=consts.SMPP_TON_INTL,
        dest_addr_npi=consts.SMPP_NPI_ISDN, destination_addr="254712000001", short_message=part, data_coding=coding,
        esm_class=esm_class, registered_delivery=reports,
    )  # fmt: skip
    pdu.sequence = 1
    settings = SmppSettings(Login("centre", 2775, "kibubu", "secret"), sender, delivery_reports=reports)
    assert SubmitSm(settings).body("254712000001", part, coding, esm_class) == pdu.generate()[16:]
