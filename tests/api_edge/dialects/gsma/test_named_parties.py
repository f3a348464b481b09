"""The people whom a request names reach sanctions screening, and a blocked one stops the payment."""

from __future__ import annotations

import pytest
from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE

from api_edge import request as request_module
from node.outputs.feed.events import FeedReader
from node.products.bulk import rules
from node.products.fraud_review.rules.queue import FRAUD
from node.products.fraud_review.rules.verdicts import Opinion, Verdicts
from node.service.fraud.thresholds import thresholds_in_force
from node.service.payments.screening import HELD_S, NAMED, name_marks
from node.service.rpc.errors import InvalidRequestError
from tests.api_edge.dialects.gsma.caller import ids
from tests.api_edge.running import auth_of
from tests.api_edge.test_rails import BANK, gsma, partner, spent_minor, to, with_partner  # noqa: F401
from tests.service.products.rails.test_blocks import block

NAME = "Barasa Wamulitse"
SENDER = {"senderKyc": {"subjectName": {"fullName": "B. W.", "firstName": "Barasa", "lastName": "Wamulitse"}}}
PATH = "/transactions/type/disbursement"


def screened(api):
    view = api.business.parts.view
    page = FeedReader(view.store, view).read(
        1, 0, view.store.applied_position, payments=False, transfers=False, screening=True
    )
    return [(one.name, one.account_number, bool(one.receipt)) for one in page.content.screening.outside_payments]


async def lift_and_decide(api, verdict="release"):
    parts = api.business.parts
    store = parts.view.store
    assert FRAUD.count(store, 0) == 0
    await block(parts)
    (request,) = FRAUD.pending(store, 0)
    assert request.expire_time_ns - request.create_time_ns == HELD_S * 10**9
    number, verdicts = int(request.request_id, 16), Verdicts(store, parts.admission, thresholds_in_force(store))
    await block(parts, name_marks(NAME))
    with pytest.raises(InvalidRequestError, match="cannot be decided"):
        await verdicts.decide(store.lookup_payment(number), number, Opinion("amina", "refuse", ""))
    await block(parts)
    await verdicts.decide(store.lookup_payment(number), number, Opinion("amina", verdict, ""))


async def test_a_sender_is_screened_under_each_name_and_pays_nobody_once_blocked(api, gsma, partner):  # noqa: F811
    api.town.node.encrypt()
    view, customer = api.business.parts.view, api.customer.account
    body = to(
        api, ids(api.customer), recipientKyc={"subjectName": {"fullName": view.parties.name_of(customer)}}, **SENDER
    )
    await gsma.end(await gsma.begin(PATH, body))
    assert screened(api) == [("B. W.", customer, True), (NAME, customer, True)]
    assert not any(
        b"Wamulitse" in bytes(one.entry) for one in view.store.export(1, view.store.applied_position, 1 << 30)
    )
    before_minor, queued = spent_minor(api), await with_partner(gsma, "disbursement", to(api, BANK, **SENDER))
    await block(api.business.parts, name_marks(NAME))
    assert await partner.claim() == await partner.claim() == []
    await gsma.end(queued, "failed")
    assert spent_minor(api) == before_minor
    had_minor, held = api.town.available(customer), await gsma.begin(PATH, body | {"amount": "600.00"})
    await api.until(lambda: spent_minor(api) >= before_minor + 60_000)
    assert api.town.available(customer) == had_minor
    await lift_and_decide(api)
    await gsma.end(held)
    assert api.town.available(customer) == had_minor + 60_000


@pytest.mark.parametrize(("verdict", "paid"), [("release", 4), ("refuse", 3)])
async def test_a_batch_is_screened_before_approval_and_a_blocked_row_waits(api, gsma, monkeypatch, verdict, paid):  # noqa: F811
    monkeypatch.setattr(rules, "PART_ROWS_MAX", 2)
    rows = [to(api, ids(api.customer), type="disbursement", amount=f"{at}00.00") for at in (1, 2, 4, 8)]
    rows[3] |= SENDER
    before_minor = api.town.available(api.customer.account)
    first = await gsma.begin("/batchtransactions", {"transactions": rows})
    assert (NAME, api.customer.account, False) in screened(api)
    await block(api.business.parts, name_marks(NAME))
    second = auth_of(api.key(holder="baraka", rights=[RIGHT_APPROVE]))
    await api.http.post(f"/kibubu/v1/operations/{first['objectReference']}/approve", auth=second)
    store, path = api.business.parts.view.store, f"/batchtransactions/{first['objectReference']}"

    async def shown():
        batch, completions = await gsma.get(path), await gsma.get(f"{path}/completions")
        assert batch["completedCount"] == len({one["transactionReference"] for one in completions} - {""})
        assert api.town.available(api.customer.account) - before_minor == {3: 70_000, 4: 150_000}[len(completions)]
        return batch["batchStatus"], len(completions), batch["rejectionCount"]

    await api.until(lambda: any(one.value.parts_done == 2 for page in rules.API_BATCH.pages(store) for one in page))
    assert await shown() == ("approved", 3, 0)
    await lift_and_decide(api, verdict)
    await gsma.end(first)
    assert await shown() == ("completed", paid, 4 - paid)


async def test_names_do_not_count_towards_the_size_of_a_batch_and_are_all_kept(api, gsma, monkeypatch):  # noqa: F811
    row = to(api, ids(api.customer), type="disbursement", customData=[{"key": "k", "value": "v" * 250}] * 3)
    names = [f"Sender {at} ".ljust(160, "x") for at in range(1_100)]
    rows = [row | {"senderKyc": {"subjectName": {"fullName": name}}} for name in names]
    store, take = api.business.parts.view.store, request_module.take_slices
    first = await gsma.begin("/batchtransactions", {"transactions": rows})
    assert (await gsma.get(f"/batchtransactions/{first['objectReference']}"))["parsingSuccessCount"] == len(rows)
    assert sorted(one.value.people[0].name for page in NAMED.pages(store) for one in page) == sorted(names)
    monkeypatch.setattr(request_module, "take_slices", lambda whole: take(whole)[1:])
    with pytest.raises(AssertionError, match="slice of the batch is missing"):
        await gsma.begin("/batchtransactions", {"transactions": rows[1:]})
