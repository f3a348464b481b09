"""Batches from the HTTP API and from the CLI share the fast path and the check for repeated rows."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from kibubu.bulk.v1 import bulk_pb2, bulk_pb2_grpc
from kibubu.business.v1.operations_pb2 import Operation

from node.ledger.columns import AccountFlag, AccountKind
from node.products.bulk import api, rules
from node.products.bulk.jobs import Engine
from tests.service.operations.instruments import DAY_S, batch, read, row
from tests.service.operations.shop import AbortedError, Context, Shop
from tests.service.products.bulk.test_api_orders import decide

pytestmark = pytest.mark.timeout(300)  # the first payment on a machine waits for the compiler


async def paid_by_api(shop: Shop, *rows: dict[str, Any]) -> Operation:
    submitted = await shop.run(batch(*rows))
    assert await decide(shop, submitted) == "completed"
    return await shop.later(submitted)


async def bulk(shop: Shop, method: str, person: str, **fields: Any) -> Any:
    servicer = shop.business.servicers[bulk_pb2_grpc.add_BulkServiceServicer_to_server]
    return await getattr(servicer, method)(getattr(bulk_pb2, f"{method}Request")(**fields), Context("operator", person))


async def decided_by_cli(shop: Shop, batch_id: str, reference: str) -> bulk_pb2.DecideBatchResponse:
    rows = [{"row": 1, "payee": shop.customer.phone, "amount_minor": 1_000, "reference": reference}]
    fields = {"batch_id": batch_id, "payer": f"till:{shop.till.number}", "currency": "KES", "rows": rows}
    digest = (await bulk(shop, "SubmitBatch", "amina", **fields)).batch.digest
    return await bulk(
        shop, "DecideBatch", "baraka", batch_id=batch_id, digest=digest, approve=True, refuse_repeats=True
    )


async def repeats(shop: Shop, *rows: dict[str, Any]) -> list[tuple[int, str, int]]:
    submitted = await shop.run(batch(*rows))
    found = await read(shop, "GetPayoutBatch", batch_id=submitted.batch.batch_id, with_repeats=True)
    return [(one.row, one.batch_id, one.its_row) for one in found.repeats]


@pytest.mark.parametrize("trouble", ["none", "frozen payee", "too little money"])
async def test_an_api_batch_has_the_same_outcome_on_both_paths(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, trouble: str
) -> None:
    monkeypatch.setattr(api, "derived_id", lambda _, place: 1 << 100 | int(place.rpartition("/")[2]))
    pay_staged, staged, stories = Engine._pay_staged, [], []
    monkeypatch.setattr(Engine, "_pay_staged", lambda *args: staged.append(len(args[1])) or pay_staged(*args))
    for is_fast in (True, False):
        shop = Shop(tmp_path / str(is_fast))
        shop.leader.pipeline.fast_path_from = 4 if is_fast else 1_000
        staff = shop.town.parties([AccountKind.CUSTOMER] * 6)
        amount_minor, references = 300_000 if trouble == "too little money" else 1_000, ["ñ" * 11, "", "MAY"] * 2
        rows = [row(one, amount_minor, reference=text) for one, text in zip(staff, references, strict=True)]
        submitted = await shop.run(batch(*rows, start_time_ns=shop.town.now_ns + 10**9))  # not in the approval's entry
        if trouble == "frozen payee":
            shop.town.set_flags(staff[2].account, AccountFlag.FROZEN)
        await decide(shop, submitted)
        await shop.later(submitted, 2)
        shown = await read(
            shop, "GetPayoutBatch", batch_id=submitted.batch.batch_id, with_paid=True, with_rejected=True
        )
        payments = [shop.store.lookup_payment(1 << 100 | at) for at in range(6)]
        logged = [(one.position, one.record.tobytes(), one.transfers.tobytes(), one.legs.tobytes()) for one in payments]
        stories.append((list(shown.rows), logged))
        assert shown.batch.paid_rows == {"none": 6, "frozen payee": 5, "too little money": 3}[trouble]
    assert stories[0] == stories[1]
    assert staged == ([6, 6] if trouble == "frozen payee" else [6])


async def test_rows_that_an_earlier_api_batch_paid_are_reported_but_not_rejected(shop: Shop) -> None:
    rows = [row(shop.friend, 2_000_000, reference="May"), row(shop.customer, reference="May")]
    first = f"api:{(await paid_by_api(shop, *rows)).batch.batch_id}"
    assert await repeats(shop, row(shop.rival), *rows) == [(3, first, 2)]  # the friend's row was rejected
    assert await repeats(shop, row(shop.customer, payer={"kind": "paybill", "number": shop.paybill.number})) == []
    shop.town.pass_time(shop.leader, DAY_S)
    assert await repeats(shop, row(shop.customer, reference="June"), rows[1]) == [(2, first, 2)]
    assert (await paid_by_api(shop, rows[1])).spending.amount_minor == 1_000
    shop.town.pass_time(shop.leader, 21 * DAY_S)
    assert await repeats(shop, rows[1]) == []


async def test_a_repeat_is_found_across_the_two_front_ends(shop: Shop) -> None:
    assert (await decided_by_cli(shop, "may", "May")).status == bulk_pb2.BULK_STATUS_OK
    assert await repeats(shop, row(shop.customer, reference="May")) == [(1, "may", 1)]
    shop.town.pass_time(shop.leader, DAY_S)
    june = await paid_by_api(shop, row(shop.customer, reference="June"))
    refused = await decided_by_cli(shop, "june", "June")
    assert refused.status == bulk_pb2.BULK_STATUS_ROWS_REPEAT_ANOTHER_BATCH
    assert [(one.batch_id, one.its_row) for one in refused.repeats] == [(f"api:{june.batch.batch_id}", 1)]


async def test_a_batch_repeats_an_identical_one_whose_approver_has_given_up(tmp_path: Path) -> None:
    shop, approvals = Shop(tmp_path), []
    rows = [{"row": 1, "payee": shop.customer.phone, "amount_minor": 1_000, "reference": "MAY"}]
    for batch_id in "ab":
        fields = {"batch_id": batch_id, "payer": f"till:{shop.till.number}", "currency": "KES", "rows": rows}
        digest = (await bulk(shop, "SubmitBatch", "amina", **fields)).batch.digest
        decision = {"batch_id": batch_id, "digest": digest, "approve": True, "refuse_repeats": True}
        approvals.append(bulk(shop, "DecideBatch", "baraka", **decision))
    second = await shop.town.node.after_one_given_up(*approvals)
    assert second.status == bulk_pb2.BULK_STATUS_ROWS_REPEAT_ANOTHER_BATCH


async def test_a_batch_is_not_approved_if_the_leader_changed_during_the_search_for_repeats(tmp_path, monkeypatch):
    shop = Shop(tmp_path)

    def repeats_of(*_):
        shop.town.node.term += 2
        return []

    monkeypatch.setattr(rules, "repeats_of", repeats_of)
    with pytest.raises(AbortedError, match="nothing was applied"):
        await decided_by_cli(shop, "may", "May")
    assert (await bulk(shop, "GetBatch", "amina", batch_id="may")).batch.state == bulk_pb2.BATCH_STATE_SUBMITTED
