"""Asking for a consent and changing it, and what the phone decides."""

from __future__ import annotations

from typing import Any
from unittest.mock import AsyncMock

import pytest
from kibubu.business.v1 import accounts_pb2, operations_pb2
from kibubu.business.v1.keys_pb2 import RIGHT_READ
from kibubu.consents.v1 import consents_pb2 as pb
from kibubu.raft.v1 import raft_pb2

from node.products.mandates.records import CONSENT
from node.service import limits
from tests.service.one_node import raw
from tests.service.operations.instruments import CODE, approve, asking, granted, notices, numbers, order, phone
from tests.service.operations.shop import Shop, ending, named, pay
from ussd_edge.menu.texts import LANGUAGES
from ussd_edge.septets import length
from ussd_edge.sms.limits import ONE_SMS_SEPTETS_MAX


async def change(shop: Shop, consent: accounts_pb2.Consent, state: int = 0, **new: Any) -> operations_pb2.Operation:
    return await shop.run(
        order(
            change_consent={"consent_id": consent.consent_id, "state": state, "terms": new, "changed_terms": list(new)}
        )
    )


async def test_each_way_in_which_a_request_ends(shop: Shop) -> None:
    asked_for = [await shop.run(asking(shop.customer)) for _ in range(5)]
    shop.elect()
    await approve(shop, 101)
    await phone(shop, "EndConsent", number=102)
    await change(shop, asked_for[2].consent, pb.CONSENT_STATE_CANCELLED)
    await shop.decide(asked_for[3], operations_pb2.DECISION_CANCEL, shop.credential)
    assert [ending(await shop.later(one)) for one in asked_for] == [
        "completed",
        "declined",
        "cancelled",
        "cancelled",
        "pending",
    ]
    assert await numbers(shop) == [105, 101]
    assert ending(await shop.later(asked_for[4], limits.CONSENT_WAIT_S)) == "expired"
    assert {(await approve(shop, number)).status_name for number in range(102, 106)} == {"request_expired"}


async def test_wrong_pins_count_once_each_and_approve_nothing(shop: Shop) -> None:
    operation = await shop.run(asking(shop.customer, CODE))
    tries = [await approve(shop, pin=pin, request_id=raw(1)) for pin in ("1111", "1111", "2222", "3333")]
    assert [(one.pin_tries_left, one.code) for one in tries] == [(2, ""), (2, ""), (1, ""), (0, "")]
    assert ((await approve(shop)).status_name, ending(await shop.later(operation))) == ("pin_locked", "pending")


async def test_less_needs_no_pin_and_more_needs_the_pin_for_those_very_terms(shop: Shop) -> None:
    mandate = await granted(shop, amount_max_minor=500)
    assert ending(await change(shop, mandate, amount_max_minor=400)) == "completed"
    seen, swapped = [await change(shop, mandate, amount_max_minor=minor) for minor in (600, 9_000)]
    assert ((await approve(shop, 102)).status_name, ending(await shop.later(seen))) == ("request_expired", "cancelled")
    await phone(shop, "EndConsent", number=103)
    kept = (await shop.later(swapped)).consent
    assert (kept.state, kept.terms.amount_max_minor) == (pb.CONSENT_STATE_ACTIVE, 400)
    wider = await change(shop, mandate, amount_max_minor=700)
    await approve(shop)
    assert (await shop.later(wider)).consent.terms.amount_max_minor == 700
    await phone(shop, "EndConsent", number=101)
    assert (await numbers(shop), ending(await change(shop, mandate, pb.CONSENT_STATE_ACTIVE))) == ([], "wrong_state")


async def test_a_business_pauses_and_resumes_but_does_not_approve(shop: Shop) -> None:
    mandate = (await shop.run(asking(shop.customer))).consent
    assert (await change(shop, mandate, pb.CONSENT_STATE_ACTIVE)).consent.state == pb.CONSENT_STATE_WAITING
    await approve(shop)
    for state, expected in ((pb.CONSENT_STATE_PAUSED, "no_consent"), (pb.CONSENT_STATE_ACTIVE, "completed")):
        await change(shop, mandate, state)
        assert ending(await shop.run(pay(shop.customer, shop.till, consent_id=mandate.consent_id))) == expected


async def test_the_phone_gets_one_sms_for_each_step(shop: Shop) -> None:
    await shop.run(pay(shop.customer, shop.till, consent_id=(await granted(shop)).consent_id))
    await approve(shop)
    for _ in range(2):
        await phone(shop, "EndConsent", number=101)
    assert notices(shop) == [
        "Till 15 asks to use your account. Allow it only if you requested this. To read it, dial *384*100*9*11*1*101#.",
        "You allowed Till 15 to use your account (permission 101). To cancel, dial *384*100*9*11*2*101#.",
        "Permission 101 for Till 15 is cancelled.",
    ]
    shop.node.command(set_name=raft_pb2.SetName(account_number=shop.till.account, name="N" * 64))
    await granted(shop)
    assert max(length(text) for language in LANGUAGES for text in notices(shop, language)) <= ONE_SMS_SEPTETS_MAX


async def test_the_limits_of_one_phone_and_one_code(shop: Shop) -> None:
    for _ in range(limits.CONSENTS_WAITING_MAX):
        assert ending(await shop.run(asking(shop.customer), credential=shop.rivals_key)) == "pending"
    assert ending(await shop.run(asking(shop.customer), credential=shop.rivals_key)) == "payer_busy"
    for _ in range(limits.CONSENTS_OPEN_MAX - limits.CONSENTS_WAITING_MAX):
        await granted(shop)
    assert (len(await numbers(shop)), ending(await shop.run(asking(shop.customer)))) == (
        limits.CONSENTS_OPEN_MAX,
        "payer_busy",
    )
    for more, expected in enumerate(("pending", "invalid")):
        redeemers = [named(shop.rival)] * (limits.CODE_REDEEMERS_MAX + more)
        assert ending(await shop.submit(asking(shop.friend, CODE, redeemers))) == expected


async def test_asking_needs_the_right_and_an_own_payee(shop: Shop) -> None:
    new = asking(shop.customer)
    assert ending(await shop.submit(new, credential=shop.key(rights=[RIGHT_READ]))) == "forbidden"
    new.ask_consent.payee.CopyFrom(named(shop.rival))
    assert (ending(await shop.submit(new)), await numbers(shop)) == ("forbidden", [])


def test_a_newer_format_is_not_guessed_at() -> None:
    newer = accounts_pb2.StoredConsent(format=CONSENT.codec.format_version + 1).SerializeToString()
    with pytest.raises(ValueError, match="newer release"):
        CONSENT.decode(newer)


async def test_old_pin_reports_a_finished_approval_but_completes_no_interrupted_one(shop: Shop, monkeypatch) -> None:
    asked_for = [await shop.run(asking(shop.customer)) for _ in range(2)]
    await approve(shop, 101, request_id=raw(1))
    with monkeypatch.context() as patch:
        patch.setattr(shop.business.operations, "write", AsyncMock())  # Only the PIN's check reaches the log.
        await approve(shop, 102, request_id=raw(1))
    shop.node.set_pin(shop.customer.account, "7391")
    retries = [await approve(shop, number, request_id=raw(1)) for number in (101, 102)]
    assert [one.status_name for one in retries] == ["ok", "request_expired"]
    assert [ending(await shop.later(one)) for one in asked_for] == ["completed", "pending"]
