"""What another program finds in the files, and what it does not."""

from __future__ import annotations

import polars as pl
from blake3 import blake3

from node.ledger.columns import Column
from node.ledger.records import TransferFlag
from node.payments.pin import verifier
from tests.ledger.building import transfer, transfers_entry
from tests.service.leader import Leader
from tests.service.one_node import PIN, PIN_KEY, OneNode
from tests.storage.archive.moved import history, move


def table(node: OneNode, name: str) -> pl.DataFrame:
    node.write(b"")
    move(node.store)
    return pl.read_parquet(node.store.database.archive.folder / f"{name}-*.parquet")


async def test_the_tables_add_up_to_the_balances(node: OneNode) -> None:
    outcome = await Leader(node).pay(1, amount_minor=50_000)
    node.write(transfers_entry([transfer(number, 5, 7, 40, flags=TransferFlag.PENDING) for number in (2, 3, 4)]))
    ends = [transfer(5, flags=TransferFlag.POST, pending_id=2), transfer(6, flags=TransferFlag.VOID, pending_id=3)]
    node.write(transfers_entry([*ends, transfer(100, 5, 6, 5), transfer(7, 5, 6, 10**12)]))
    transfers = table(node, "transfers")
    assert len(transfers) == node.store.transfers_total
    assert transfers["number"].tail(7).to_list() == [0, 1, 2, 0, 1, 2, 3]
    for side, column in (("debit_account", Column.DEBITS_POSTED), ("credit_account", Column.CREDITS_POSTED)):
        sums = transfers.filter("has_moved").group_by(side).agg(pl.sum("amount_minor"))
        assert dict(sums.rows()) == {at: minor for at, minor in enumerate(node.store.columns[:10, column]) if minor}
    payments = table(node, "payments").select("id", "kind", "status", "amount_minor", "fee_minor")
    assert payments.rows() == [(f"{1:032x}", "send_money", "ok", 50_000, outcome.fee_minor)]


def test_the_chain_can_be_followed_as_the_manual_says(node: OneNode) -> None:
    rows = table(node, "entries").tail(13)
    chain = rows["chain_hash"][0]
    for _, chain_hash, batch in rows[1:].rows():
        chain = blake3(chain + batch[8:24] + batch[32:]).digest()
        assert chain == chain_hash
    assert chain == node.store.chain_hash_at(rows["position"][-1])


def test_no_command_lies_open(node: OneNode) -> None:
    in_files, in_ledger = b"".join(table(node, "entries")["batch"]), b"".join(history(node.store))
    for secret in (verifier(PIN_KEY, 5, PIN), b"Wanjiku", b"254712000001"):
        assert secret in in_ledger
        assert secret not in in_files
