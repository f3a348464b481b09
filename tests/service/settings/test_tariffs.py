"""Which tariff prices a day: the cluster's documents from the first one's date on, the installation's files before."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from kibubu.raft.v1 import raft_pb2

from node.payments.fee_policies import parse_reversal_fees
from node.payments.tariffs import DatedTariffs, TariffError, tariff_of
from node.service.settings.tariffs import TariffsInForce
from node.storage.tariff_files import SAMPLE_FOLDER
from tests.service.leader import Leader
from tests.service.one_node import OneNode

SAMPLE = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_bytes()
DAYS = ("2023-08-01", "2026-07-01", "2026-11-24", "2027-01-01", "2027-06-01")


def dated(day: str) -> bytes:
    return SAMPLE.replace(b"2023-07-29", day.encode())


def put(node: OneNode, day: str) -> None:
    document = raft_pb2.PutDocument(kind="tariff", key=f"KES/{day}", body=dated(day), author="amina")
    node.command(put_document=document)


@pytest.mark.parametrize(
    ("documents", "in_force"),
    [
        ((), ("2023-07-29", "2026-06-01", "2026-06-01", "2026-06-01", "2027-05-01")),
        (("2027-01-01",), ("2023-07-29", "2026-06-01", "2026-06-01", "2027-01-01", "2027-01-01")),
        # Whose operator has loaded the one of today first: no later file counts.
        (("2026-11-24", "2027-01-01"), ("2023-07-29", "2026-06-01", "2026-11-24", "2027-01-01", "2027-01-01")),
        (("2023-07-29",), ("2023-07-29",) * 5),
    ],
)
def test_files_price_until_the_first_document_begins(
    node: OneNode, documents: tuple[str, ...], in_force: tuple[str, ...]
) -> None:
    files = DatedTariffs.of(tariff_of(dated(day), day) for day in ("2023-07-29", "2026-06-01", "2027-05-01"))
    tariffs = TariffsInForce(node.store, files)
    for day in documents:
        put(node, day)
    noons = [int(datetime.fromisoformat(f"{day}T12:00").replace(tzinfo=UTC).timestamp()) * 10**9 for day in DAYS]
    found = [tariffs.in_force(404, noon_ns) for noon_ns in noons]
    assert tuple(one.effective.isoformat() for one in found if one is not None) == in_force


async def test_payments_go_on_after_next_years_tariff_was_loaded(node: OneNode) -> None:
    node.people()
    leader = Leader(node, tariffs=TariffsInForce(node.store, DatedTariffs.of([tariff_of(SAMPLE, "file")])))
    put(node, "2027-01-01")
    assert (await leader.pay(1)).status_name == "ok"


def test_stored_settings_of_a_product_that_this_node_lacks_do_not_stop_payments(node: OneNode) -> None:
    body = SAMPLE + b"\n[tip]\nbands = [[1, 100, 1]]\n[commission.tip]\nbands = [[1, 100, 1]]\n"
    with pytest.raises(TariffError, match="tip: is not a kind of payment"):
        tariff_of(body, "new")
    node.command(put_document=raft_pb2.PutDocument(kind="tariff", key="KES/2023-07-29", body=body, author="amina"))
    tariffs = TariffsInForce(node.store, DatedTariffs.of([]))
    assert tariffs.in_force(404, 2 * 10**18).tables == tariff_of(SAMPLE, "sample").tables

    fees = b'tip = "always"\nsend_money = "never"\n'
    with pytest.raises(ValueError, match="tip"):
        parse_reversal_fees(fees)
    assert parse_reversal_fees(fees, is_stored=True) == {1: "never"}
