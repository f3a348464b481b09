"""`kibubu audit` and `--reason`, and the reasons of the Python client, against one real node."""

from __future__ import annotations

import asyncio
import json
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

import kibubu_client
from cluster.clients import operator_client
from kibubu_client.records import TRANSFER
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.layout import Layout
from node.warm_up import warm_up
from tests.cluster.command import kibubu
from tests.cluster.one_node import served

WANJIKU, OTIENO = "254712000001", "254712000002"
pytestmark = pytest.mark.timeout(300)  # the first transfer of a machine waits for the compiler


@pytest.fixture
def layout(tmp_path: Path) -> Iterator[Layout]:
    warm_up()
    with served(tmp_path) as (layout, node):
        node.people()
        yield layout


def page(layout: Layout, *options: object) -> dict[str, Any]:
    return json.loads(kibubu(layout, "audit", "-o", "json", *options))


def reasons(layout: Layout, *options: object) -> list[str]:
    return [record["reason"] for record in page(layout, *options)["records"]]


def test_lists_who_did_what_and_why(layout: Layout) -> None:
    assert kibubu(layout, "audit") == "No records match.\n"
    kibubu(layout, "transfer", WANJIKU, OTIENO, 1234, "--as", "amina", "--reason", "Ticket 4711\u202e")
    kibubu(layout, "--reason", "lost phone", "account", "freeze", WANJIKU)
    kibubu(layout, "account", "thaw", WANJIKU)
    thawed, _, frozen, change, recorded, moved, transfer = kibubu(layout, "audit").splitlines()
    assert "operator/operator  UpdateAccounts" in thawed
    assert thawed.endswith("no reason given")
    assert "operator/operator  UpdateAccounts" in frozen
    assert frozen.endswith("reason: lost phone")
    assert change.endswith(f"{WANJIKU}: ok")
    assert "account_freeze" in recorded
    assert moved.endswith("reason: Ticket 4711\\u202e")
    assert "transfer of KES 1,234.00 from" in transfer
    assert reasons(layout, "--person", "amina") == ["Ticket 4711\u202e"]
    assert reasons(layout, "--method", "UpdateAccounts") == ["", "lost phone"]


def test_pages_and_days(layout: Layout) -> None:
    for number in range(3):
        kibubu(layout, "transfer", WANJIKU, OTIENO, 1, "--as", "amina", "--reason", number)
    first = page(layout, "--limit", 2)
    assert [record["reason"] for record in first["records"]] == ["2", "1"]
    assert f"--page {first['next_page_token']}" in kibubu(layout, "audit", "--limit", 2)
    assert reasons(layout, "--page", first["next_page_token"]) == ["0"]
    assert page(layout)["next_page_token"] is None
    assert first["records"][0]["time"].startswith("2026-11-24")
    assert len(reasons(layout, "--from", "2026-11-24", "--to", "2026-11-24")) == 3
    assert reasons(layout, "--from", "2026-11-25") == reasons(layout, "--to", "2026-11-23") == []
    assert "--to: is before --from" in kibubu(layout, "audit", "--from", "2026-11-25", "--to", "2026-11-24", fails=True)


def test_a_bad_reason_is_refused_before_anything_is_sent(layout: Layout) -> None:
    assert "at most 500 bytes" in kibubu(layout, "transfer", WANJIKU, OTIENO, 1, "--reason", "a\nb", fails=True)
    assert reasons(layout) == []
    with pytest.raises(kibubu_client.InvalidRequestError, match="reason: must be"), kibubu_client.reason("é" * 251):
        pass


def test_concurrent_calls_of_one_client_keep_their_own_reasons(layout: Layout) -> None:
    kibubu(layout, "transfer", WANJIKU, OTIENO, 9)
    (change,) = page(layout)["records"][0]["changes"]
    accounts = change["account_number"], change["credit_account_number"]

    async def send(client: kibubu_client.Client, amount_minor: int, why: str) -> None:
        with kibubu_client.reason(why):
            await client.transfer(
                kibubu_client.pack_transfer(amount_minor, *accounts, amount_minor, ledger=404, code=2_000)
            )

    async def send_all() -> None:
        async with operator_client(layout) as client:
            await asyncio.gather(send(client, 11, "refund"), send(client, 12, ""), send(client, 13, "court order"))

    asyncio.run(send_all())
    records = page(layout, "--method", "CreateTransfersPacked")["records"]
    found = {change["amount_minor"]: record["reason"] for record in records for change in record["changes"]}
    assert found == {11: "refund", 12: "", 13: "court order"}


def test_malformed_transfers_do_not_break_the_listing(layout: Layout) -> None:
    """Refused transfers stay in the log for ever, so one that could not be listed would hide its whole page."""
    draw, transfers = random.Random(1), np.zeros(200, TRANSFER)
    transfers["id_lo"] = [draw.randrange(150) for _ in transfers]
    for field, values in {
        "debit_account": [0, 1, 8, 10**9, 2**64 - 1], "credit_account": [0, 2, 9, 10**9, 2**64 - 1],
        "amount_minor": [0, 1, -1, 2**63 - 1, -(2**63)], "ledger": [0, 404, 404, 2**32 - 1], "code": [0, 1_001],
        "flags": [0, 0, 1, 2, 4, 8, 0xFFFF], "pending_id_lo": [0, 0, 5],
    }.items():  # fmt: skip
        transfers[field] = [draw.choice(values) for _ in transfers]
    kibubu(layout, "audit")  # makes the operator's certificate
    with operator_caller(layout) as caller:
        for part in np.split(transfers, 10):
            request = ledger_pb2.CreateTransfersPackedRequest(transfers=part.tobytes())
            caller.leader(lambda channel: ledger_pb2_grpc.LedgerServiceStub(channel).CreateTransfersPacked, request)
    assert kibubu(layout, "audit").count("\n    transfer") == len(transfers)
