"""A customer's money moves without the PIN only as far as a consent allows."""

from __future__ import annotations

import asyncio

import pytest
from kibubu.business.v1 import accounts_pb2, operations_pb2
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_READ
from kibubu.consents.v1 import consents_pb2 as pb

from node.ledger import fraud_stops
from node.ledger.columns import AccountFlag
from node.ledger.records import TransferFlag
from node.ledger.statuses import FraudDecision
from node.service import limits
from node.service.operations import stored
from node.storage.books.documents import ArchivedDocument
from tests.service.operations.instruments import (
    CODE,
    DAY_S,
    LINK,
    approve,
    asking,
    granted,
    notices,
    numbers,
    order,
    phone,
    read,
    recycle,
)
from tests.service.operations.shop import Shop, ending, named, pay
from tests.service.test_record_retention import archive
from tests.service.town import KES, UGX
from tests.storage.stores import forged_row


async def draw(shop: Shop, consent: accounts_pb2.Consent, amount_minor: int = 1_000) -> str:
    drawn = {"consent_id": consent.consent_id, "amount_minor": amount_minor, "currency": consent.currency}
    return ending(await shop.run(order(pay=drawn)))


@pytest.mark.parametrize("shop", [KES, UGX], indirect=True)
async def test_a_mandate_pays_within_its_amount_frequency_and_number(shop: Shop) -> None:
    operation = await shop.run(asking(shop.customer, amount_max_minor=1_000, payments_max=2, frequency={"days": 7}))
    mandate = operation.consent
    assert await draw(shop, mandate) == "no_consent"
    await approve(shop)
    assert await draw(shop, mandate, 1_001) == "no_consent"
    for days, expected in ((0, "completed"), (6, "no_consent"), (1, "completed"), (7, "no_consent")):
        await shop.later(operation, days * DAY_S)
        assert await draw(shop, mandate) == expected
    assert (shop.gained(shop.customer), await numbers(shop)) == (-2_000, [])


async def test_only_the_replaced_versions_of_a_mandate_are_archived(shop: Shop) -> None:
    shop.town.node.put_rules()
    mandate = await granted(shop, payments_max=2)
    assert await draw(shop, mandate) == "completed"
    archive(shop.town.node)
    with shop.store.database.snapshot() as snapshot:
        newest, *replaced = snapshot.document_versions("consent", shop.store.documents("consent")[0].key)
    assert {type(one) for one in replaced} == {ArchivedDocument}
    assert not isinstance(newest, ArchivedDocument)
    assert [await draw(shop, mandate) for _ in range(2)] == ["completed", "no_consent"]


@pytest.mark.parametrize("cause", ["the model", "a proof that was not given"])
async def test_a_consent_is_no_way_round_a_question_and_a_key_is_asked_none(shop: Shop, cause: str) -> None:
    mandate = await granted(shop)
    if cause == "the model":
        shop.town.check.would_ask = True
    else:
        for party in (shop.customer, shop.till):
            fraud_stops.note_stop(forged_row(shop.store, party.account), True, shop.leader.view.time_ns())
    assert await draw(shop, mandate) == "refused"
    assert ending(await shop.run(pay(shop.till, shop.paybill))) == "completed"


async def test_it_holds_from_its_first_day_to_its_last(shop: Shop) -> None:
    mandate = await granted(shop, start_date="2026-11-25", end_date="2026-11-25")
    for expected in ("no_consent", "completed", "no_consent"):
        assert await draw(shop, mandate) == expected
        shop.town.pass_time(shop.leader, DAY_S)


@pytest.mark.parametrize("is_applied", [False, True])
async def test_many_at_once_and_a_lost_leader_draw_exactly_what_is_allowed(shop: Shop, is_applied: bool) -> None:
    mandate = await granted(shop, payments_max=3)
    many = [shop.submission(pay(shop.customer, shop.till, 1_000, consent_id=mandate.consent_id)) for _ in range(20)]
    shop.node.immediate = False
    unanswered = asyncio.gather(shop.submit_all(many[:10]), return_exceptions=True)
    await shop.node.until_waiting()
    shop.node.lose_next(but_apply=is_applied)
    await unanswered
    shop.node.immediate = True
    shop.elect()
    endings = [ending(await shop.later(one.operation)) for one in await shop.submit_all(many[::-1])]
    assert (endings.count("completed"), endings.count("no_consent"), shop.gained(shop.customer)) == (3, 17, -3_000)


async def test_a_payment_counts_while_it_is_held_and_not_once_it_has_failed(shop: Shop) -> None:
    new = asking(shop.customer, payments_max=1, frequency={"months": 1})
    new.ask_consent.payee.CopyFrom(named(shop.paybill))
    mandate = (await shop.run(new)).consent
    await approve(shop)
    assert await draw(shop, mandate, 2_000_000) == "insufficient_funds"
    shop.town.check.decision = FraudDecision.HOLD
    held = await shop.run(pay(shop.customer, shop.paybill, consent_id=mandate.consent_id))
    shop.town.check.decision = FraudDecision.ALLOW
    assert (ending(held), await draw(shop, mandate)) == ("pending", "no_consent")
    await shop.run(asking(shop.customer))  # this tidies the phone's list
    await shop.town.end(shop.leader, stored.number_of(held.operation_id), TransferFlag.VOID)
    assert (ending(await shop.later(held)), await numbers(shop)) == ("refused", [102, 101])
    assert await draw(shop, mandate) == "completed"


async def test_it_is_for_one_payer_one_payee_and_one_business(shop: Shop) -> None:
    consent_id = (await granted(shop)).consent_id
    for payer, payee, key in (
        (shop.friend, shop.till, shop.credential),
        (shop.customer, shop.friend, shop.credential),
        (shop.customer, shop.rival, shop.rivals_key),
    ):
        assert ending(await shop.run(pay(payer, payee, consent_id=consent_id), credential=key)) == "no_consent"
    assert ending(await read(shop, "GetConsent", consent_id=consent_id, credential=shop.rivals_key)) == "not_found"
    assert (await read(shop, "GetConsent", consent_id=consent_id)).consent.payments == 0


async def test_nothing_leaves_an_account_that_is_blocked_or_has_cancelled(shop: Shop) -> None:
    mandate = await granted(shop)
    shop.town.set_flags(shop.customer.account, AccountFlag.PIN_LOCKED)
    assert await draw(shop, mandate) == "payer_not_active"
    shop.town.set_flags(shop.customer.account)
    accepted, _ = await asyncio.gather(draw(shop, mandate), phone(shop, "EndConsent", number=101))
    assert (accepted, await draw(shop, mandate), shop.gained(shop.customer)) == ("declined", "no_consent", 0)


async def test_the_next_holder_of_a_number_inherits_nothing(shop: Shop) -> None:
    link = await granted(shop, LINK, may_pull=True, may_read=True)
    await shop.run(asking(shop.customer))
    newcomer = recycle(shop)
    assert (await numbers(shop), notices(shop), (await approve(shop, 102)).status_name) == ([], [], "request_not_found")
    assert ending(await shop.run(pay(newcomer, shop.till, consent_id=link.consent_id))) == "no_consent"
    assert await draw(shop, link) == ending(await read(shop, "ListEntries", account=named(newcomer))) == "no_consent"


@pytest.mark.parametrize(("pull", "push"), [(True, False), (False, True), (True, True)])
async def test_a_link_pulls_and_pushes_as_its_mode_says(shop: Shop, pull: bool, push: bool) -> None:
    link = await granted(shop, LINK, may_pull=pull, may_push=push)
    into = {"payee": {"kind": "consent", "number": link.consent_id}, "amount_minor": 5_000, "currency": "KES"}
    await shop.run(order(pay=into))
    await draw(shop, link)
    assert shop.gained(shop.customer) == 5_000 * push - 1_000 * pull


async def test_a_consent_on_an_own_account_is_no_way_round_rights_or_the_second_person(shop: Shop) -> None:
    shop.credential = shop.key(approval_above_minor=999)
    mandate = (await shop.run(asking(shop.paybill))).consent
    code = (await shop.submit(asking(shop.paybill, CODE))).operation.consent.code
    assert await draw(shop, mandate) == "pending"
    unnamed = order(pay={"code": code, "amount_minor": 1_000, "currency": "KES"})
    for key in (shop.credential, shop.rivals_key):
        assert ending(await shop.run(unnamed, credential=key)) == "no_consent"
    shop.credential = shop.key([shop.till])
    assert (await draw(shop, mandate), shop.gained(shop.paybill)) == ("no_consent", 0)


async def test_a_code_pays_once_and_is_not_in_the_log(shop: Shop) -> None:
    consent = await granted(shop, CODE, amount_max_minor=15_000, is_amount_exact=True)
    assert (len(consent.code), (await approve(shop)).code) == (12, consent.code)
    assert await draw(shop, consent, 15_000) == "no_consent"  # its id is no code
    uses = (pay(shop.customer, shop.rival, minor, code=consent.code) for minor in (14_900, 15_000, 15_000))
    made = await asyncio.gather(*(shop.run(one, credential=shop.rivals_key) for one in uses))
    assert [ending(one) for one in made] == ["no_consent", "completed", "no_consent"]
    late = await shop.run(order(change_consent={"code": consent.code, "state": pb.CONSENT_STATE_CANCELLED}))
    assert ending(late) == "wrong_state"
    log = b"".join(bytes(one.entry) for one in shop.store.export(1, shop.store.applied_position, 1 << 24))
    assert (consent.consent_id.encode() in log, consent.code.encode() in log) == (True, False)


async def test_a_code_is_for_its_redeemers_and_its_lifetime(shop: Shop) -> None:
    for seconds, expected in ((59, "completed"), (60, "no_consent")):
        code = (await granted(shop, CODE, lifetime_s=60, redeemers=[{"kind": "agent"}])).code
        assert ending(await shop.run(pay(shop.customer, shop.till, code=code))) == "no_consent"
        shop.town.pass_time(shop.leader, seconds)
        cash = pay(shop.customer, shop.agent, code=code, purpose=operations_pb2.PURPOSE_WITHDRAWAL)
        assert ending(await shop.run(cash)) == expected
    listed = await read(
        shop, "ListConsents", account=named(shop.customer), kind=CODE, states=[pb.CONSENT_STATE_EXPIRED]
    )
    assert [one.code for one in listed.consents] == [code]


async def test_wrong_codes_shut_out_only_who_sent_them_also_under_a_new_leader(shop: Shop) -> None:
    first, second = [(await granted(shop, CODE, lifetime_s=DAY_S)).code for _ in range(2)]
    wrong = pay(shop.customer, shop.till, code="000000000000")
    answers = await shop.submit_all([shop.submission(wrong) for _ in range(limits.WRONG_CODES_HOUR_MAX + 1)])
    assert [ending(one) for one in answers[-2:]] == ["no_consent", "rate_limited"]
    shop.elect()
    refused = await shop.submit(pay(shop.customer, shop.till, code=first))
    assert ending(refused) == "rate_limited"
    assert (
        ending(await shop.run(pay(shop.customer, shop.rival, code=second), credential=shop.rivals_key)) == "completed"
    )
    shop.town.pass_time(shop.leader, refused.refusal.retry_after_s)
    assert ending(await shop.run(pay(shop.customer, shop.till, code=first))) == "completed"


async def test_a_new_pin_ends_codes_and_leaves_mandates(shop: Shop) -> None:
    code, mandate = (await granted(shop, CODE)).code, await granted(shop)
    shop.town.pass_time(shop.leader, 1)
    shop.node.set_pin(shop.customer.account, "7391")
    assert ending(await shop.run(pay(shop.customer, shop.till, code=code))) == "no_consent"
    assert await draw(shop, mandate) == "completed"


async def test_a_key_that_only_reads_gets_no_code_to_cash(shop: Shop) -> None:
    consent = await granted(shop, CODE)
    for rights, code in (([RIGHT_READ], ""), ([RIGHT_READ, RIGHT_COLLECT], consent.code)):
        shop.credential = shop.key(rights=rights)
        seen = (
            (await read(shop, "GetConsent", consent_id=consent.consent_id)).consent,
            (await read(shop, "ListConsents", account=named(shop.customer), kind=CODE)).consents[0],
            (await shop.get(operation_id=bytes.fromhex(consent.consent_id))).operation.consent,
        )
        assert [one.code for one in seen] == [code] * 3
