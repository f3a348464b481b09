"""The people whom a request names reach sanctions screening, and a blocked one stops the payment."""

from __future__ import annotations

from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE

from node.service.outputs.feed.events import FeedReader
from node.service.payments.blocked_parties import name_marks
from node.service.products.bulk import api_rows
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
    await gsma.end(await gsma.begin(PATH, body | {"amount": "600.00"}), "failed")
    assert await partner.claim() == await partner.claim() == []
    await gsma.end(queued, "failed")
    assert spent_minor(api) == before_minor


async def test_a_batch_is_screened_before_its_approval_and_only_the_blocked_row_fails(api, gsma, monkeypatch):  # noqa: F811
    monkeypatch.setattr(api_rows, "PART_ROWS_MAX", 2)
    rows = [to(api, ids(api.customer), type="disbursement", amount=f"{at}00.00") for at in (1, 2, 4, 8)]
    rows[3] |= SENDER
    before_minor = api.town.available(api.customer.account)
    first = await gsma.begin("/batchtransactions", {"transactions": rows})
    assert (NAME, api.customer.account, False) in screened(api)
    await block(api.business.parts, name_marks(NAME))
    second = auth_of(api.key(holder="baraka", rights=[RIGHT_APPROVE]))
    await api.http.post(f"/kibubu/v1/operations/{first['objectReference']}/approve", auth=second)
    await gsma.end(first)
    assert api.town.available(api.customer.account) - before_minor == 70_000
