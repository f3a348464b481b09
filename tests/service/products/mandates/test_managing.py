"""A business's consents are listed across its customers, page by page, and cancelled."""

from __future__ import annotations

import pytest

from node.products.mandates import api
from tests.service.operations.instruments import CODE, MANDATE, asking, read
from tests.service.operations.shop import Shop, ending


@pytest.mark.parametrize("page_size", [1, 2, 5, 6])
async def test_pages_hold_each_consent_of_the_business_once(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, page_size: int
) -> None:
    monkeypatch.setattr(api, "PAGE_CONSENTS_MAX", page_size)
    wanted = [(shop.customer, MANDATE)] * 3 + [(shop.friend, MANDATE), (shop.friend, CODE)]
    made = [(await shop.run(asking(*one))).consent.consent_id for one in wanted]
    await shop.run(asking(shop.customer), credential=shop.rivals_key)
    pages = [await read(shop, "ListBusinessConsents")]
    while pages[-1].next_page_token:
        pages.append(await read(shop, "ListBusinessConsents", page_token=pages[-1].next_page_token))
    listed = [consent for page in pages for consent in page.consents]
    assert sorted(one.consent_id for one in listed) == sorted(made)
    assert not any(one.code for one in listed)
    assert ending(await read(shop, "ListBusinessConsents", page_token="../soko")) == "invalid"


async def test_cancelling_ends_a_request_and_an_edge_needs_a_key_for_it(shop: Shop) -> None:
    waiting = await shop.run(asking(shop.customer))
    consent_id = waiting.consent.consent_id
    for method, fields in (("CancelConsent", {"consent_id": consent_id}), ("ListBusinessConsents", {})):
        assert ending(await read(shop, method, credential=None, business="duka", **fields)) == "unauthenticated"
    await read(shop, "CancelConsent", consent_id=consent_id)
    assert ending(await shop.later(waiting)) == "cancelled"
