"""Ids of first tries are those of every earlier version: in an upgrade, leaders of both must mean the same transfer."""

from __future__ import annotations

import pytest

from node.ledger.records import TransferFlag, leg_id
from node.ledger.statuses import PaymentKind, TransferCode
from node.payments.plan import VERDICT_LEG, Leg, derived_id, pack_chain, stop_end_id
from node.products.bulk.records import row_id
from node.service.payments.history import PaymentHistory
from tests.service.leader import Leader
from tests.service.one_node import OneNode

VOUCHER = 1 << 100 | 7
SEND_TO_UNREGISTERED, VOID = int(PaymentKind.SEND_TO_UNREGISTERED), TransferFlag.VOID


@pytest.mark.parametrize(
    ("made", "known"),
    [
        (derived_id(VOUCHER, "end", 0), 0x1AFF91BAC01464F4911F84A0867A9DB9),
        (derived_id(VOUCHER, "paid", 0), 0x2663FD3E97486FE8372E13BFC1A2EBCC),
        (derived_id(VOUCHER, "fee-returned", 0), 0x4415C791E83F1083098FB0F6627E507B),
        (derived_id(VOUCHER, "registered", 0), 0x4D13463EEE3A3365312561C426363584),
        (row_id("salaries-11", 2, 0), 0xDD636D4D3C615942363F2F9E684810DE),
        (stop_end_id(VOUCHER, 0, 2), leg_id(VOUCHER, VERDICT_LEG + 2)),
    ],
)
def test_first_tries_have_the_ids_that_they_always_had(made: int, known: int) -> None:
    assert made == known


async def test_every_try_has_ids_of_its_own(node: OneNode) -> None:
    people = node.people() | node.agents()
    leader = Leader(node)
    assert (await leader.pay(VOUCHER, kind=SEND_TO_UNREGISTERED, payee="0712000077")).status_name == "voucher_waits"
    past = PaymentHistory(node.store)
    voucher = past.payment(VOUCHER)
    assert voucher is not None
    seen: list[int] = []
    for _ in range(4):
        ids = [leg.transfer_id for leg in past.ending_legs(voucher, b"", VOID, TransferCode.VOUCHER_END)]
        assert len(ids) == 3
        seen += ids
        refused = Leg(people["agent"], people["agent2"], 10**12, TransferCode.PRINCIPAL, 404, transfer_id=ids[0])
        assert (await leader.admission.submit(transfers=pack_chain(9, [refused]))).replies["status"].all()
    assert seen[:3] == [derived_id(VOUCHER, "end", number) for number in range(3)]
    assert len(set(seen)) == 12
