"""What a key pays out of its own accounts, and what no key may order."""

from __future__ import annotations

from typing import Any

import pytest
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_PAY_OUT, RIGHT_READ

from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.statuses import FraudDecision, PaymentKind
from node.products.pay_requests.records import EXPIRE_S_MAX
from node.service.operations import stored
from node.service.operations.operation_limits import NUMBER_CHARACTERS_MAX, REFERENCE_CHARACTERS_MAX
from node.service.operations.stored import OperationIds
from tests.service.operations.shop import Shop, by_phone, ending, named, pay
from tests.service.town import KES, UGX


def changed(order: pb.Order, **fields: Any) -> pb.Order:
    return pb.Order(pay=pb.Pay(**({field.name: value for field, value in order.pay.ListFields()} | fields)))


@pytest.mark.parametrize("shop", [KES, UGX], indirect=True)
async def test_the_accounts_and_the_purpose_say_the_kind(shop: Shop) -> None:
    biller, agent = shop.town.parties([AccountKind.PAYBILL, AccountKind.AGENT], shop.till.ledger)
    for payer, payee, purpose, kind in (
        (shop.till, shop.customer, pb.PURPOSE_PAY_OUT, PaymentKind.MERCHANT_PAYOUT),
        (shop.paybill, shop.rival, pb.PURPOSE_MERCHANT_PAYMENT, PaymentKind.PAY_TILL),
        (shop.till, biller, 0, PaymentKind.PAY_BILL),
        (shop.agent, shop.friend, pb.PURPOSE_DEPOSIT, PaymentKind.CASH_IN),
        (shop.agent, agent, 0, PaymentKind.AGENT_FLOAT),
    ):
        shop.town.fund([(payer.account, 10_000)], payer.ledger)
        before = shop.town.balance(payee.account)
        done = await shop.run(pay(payer, payee, 9_000, purpose=purpose))
        assert (ending(done), done.transaction.kind) == ("completed", kind)
        assert shop.town.balance(payee.account) - before == 9_000 - done.transaction.payee_fee_minor
        assert done.transaction.balance_minor == shop.town.available(payer.account)


async def test_refusals_name_the_field_and_move_nothing(shop: Shop) -> None:
    await shop.submit_all([])  # makes the secret of the IDs
    out, request = pay(shop.till, shop.customer), pay(shop.customer, shop.till)
    nobody, both = Party(kind="msisdn", number="0799999999"), named(shop.customer)
    both.also.append(named(shop.friend))
    for order, reason, field, is_stored in (
        (pay(shop.rival, shop.customer), "forbidden", "payer", False),
        (pay(shop.rival, shop.till), "forbidden", "payer", False),
        (pay(shop.customer, shop.rival), "forbidden", "payee", False),
        (changed(request, payee=Party(kind="msisdn", number=shop.rival.phone)), "forbidden", "payee", False),
        (pay(shop.customer, shop.friend, purpose=pb.PURPOSE_PAY_OUT), "forbidden", "payer", False),
        (changed(out, amount_minor=-1), "invalid", "amount_minor", False),
        (changed(out, purpose=99), "invalid", "purpose", False),
        (changed(out, reference="x" * (REFERENCE_CHARACTERS_MAX + 1)), "invalid", "reference", False),
        (changed(out, reference="a\nb"), "invalid", "reference", False),
        (changed(request, expire_s=EXPIRE_S_MAX + 1), "invalid", "expire_s", False),
        (changed(out, currency="TND"), "currency_not_supported", "currency", True),
        (changed(request, payer=nobody), "payer_not_found", "payer", True),
        (changed(out, payee=nobody), "payee_not_found", "payee", True),
        (changed(out, payee=both), "payee_not_found", "payee", True),
        (changed(out, payee=Party(kind="system", number="KES/fees")), "payee_not_found", "payee", True),
        (pay(shop.till, shop.till), "same_parties", "payee", True),
        (pay(shop.till, shop.agent), "not_allowed", "payee", True),
        (changed(out, purpose=pb.PURPOSE_DEPOSIT), "not_allowed", "payer", True),
        (changed(request, purpose=pb.PURPOSE_WITHDRAWAL), "not_allowed", "payee", True),
        (changed(out, amount_minor=1), "amount_too_small", "amount_minor", True),
        (changed(request, amount_minor=2**63 - 1), "amount_too_large", "amount_minor", True),
        (changed(request, code="123456789012"), "no_consent", "code", True),
    ):
        position = shop.store.applied_position
        assert ending(await shop.submit(order)) == reason, order
        assert (shop.store.applied_position > position) == is_stored, order
        kept = await shop.run(order, keeps_refusals=True)
        assert (ending(kept), kept.refusal.field, kept.ended_at_once, kept.order.pay.code) == (reason, field, True, "")
    assert ending(await shop.run(changed(request, expire_s=EXPIRE_S_MAX))) == "pending"
    assert {*map(shop.gained, (shop.till, shop.customer, shop.rival))} == {0}


async def test_a_key_does_what_its_rights_say(shop: Shop) -> None:
    for order, right in (
        (pay(shop.customer, shop.till), RIGHT_COLLECT),
        (pay(shop.till, shop.customer), RIGHT_PAY_OUT),
        (pay(shop.till, shop.paybill), RIGHT_PAY_OUT),
        (pay(by_phone(shop.till), shop.customer, purpose=pb.PURPOSE_PAY_OUT), RIGHT_PAY_OUT),
        (pb.Order(notice=pb.Notice()), RIGHT_READ),
    ):
        without = shop.key(rights=[*{RIGHT_COLLECT, RIGHT_PAY_OUT, RIGHT_READ} - {right}])
        assert (await shop.submit(order, credential=without, keeps_refusals=True)).refusal.field == "credential"
        done = await shop.run(order, credential=shop.key(rights=[right]))
        assert not done.HasField("refusal")
        assert not done.transaction.HasField("balance_minor")


async def test_a_key_stands_for_the_pin_and_for_no_other_rule(shop: Shop) -> None:
    assert ending(await shop.run(pay(shop.till, shop.customer, 1_000_001))) == "insufficient_funds"
    for flag in (AccountFlag.FROZEN, AccountFlag.PIN_LOCKED):
        shop.town.set_flags(shop.till.account, flag)
        assert ending(await shop.run(pay(shop.till, shop.customer))) == "payer_not_active"
    shop.town.set_flags(shop.till.account)
    shop.town.check.decision = FraudDecision.REFUSE
    assert ending(await shop.run(pay(shop.till, shop.customer))) == "refused"
    shop.town.check.decision = FraudDecision.CHALLENGE
    assert (await shop.run(pay(shop.till, shop.paybill))).wait == pb.WAIT_RESERVED


async def test_another_payment_under_its_id_does_not_count_as_its_own(shop: Shop) -> None:
    await shop.submit_all([])  # makes the secret of the IDs
    number = stored.number_of(OperationIds(shop.store).of("duka", "test", "taken"))
    await shop.leader.pay(number, payer_msisdn=shop.customer.phone, payee=shop.friend.phone)
    assert ending(await shop.run(pay(shop.till, shop.friend), idempotency_key="taken")) == "operator_fault"


async def test_abroad_a_quotation_holds_its_rate_for_a_time(shop: Shop) -> None:
    (nakato,) = shop.town.parties([AccountKind.CUSTOMER], UGX)
    order = pay(shop.till, nakato, 100_000, purpose=pb.PURPOSE_INTERNATIONAL, payee_currency="UGX")
    quotation = await shop.run(pb.Order(quotation=order.pay))
    assert (quotation.transaction.rate, quotation.transaction.payee_amount_minor) == ("28", 28_000)
    shop.node.put_rate("KES/UGX", "20")
    quoted = changed(order, quotation_id=quotation.operation_id, payee_currency="")
    done = await shop.run(quoted)
    assert (done.transaction.payee_amount_minor, done.transaction.fee_minor) == (
        28_000,
        quotation.transaction.fee_minor,
    )
    assert (await shop.run(order)).transaction.payee_amount_minor == 20_000
    assert ending(await shop.collect(changed(order, payer=named(shop.customer)))) == "completed"
    assert ending(await shop.submit(changed(quoted, amount_minor=200_000))) == "invalid"
    assert ending(await shop.submit(quoted, credential=shop.rivals_key)) == "not_found"
    unused = await shop.run(pb.Order(quotation=order.pay))
    await shop.later(done, 3_600)
    assert ending(await shop.run(changed(quoted, quotation_id=unused.operation_id))) == "quote_expired"
    assert shop.town.balance(nakato.account) == 68_000


async def test_quote_of_a_requested_international_transfer_says_what_the_receiver_gets(shop: Shop) -> None:
    (nakato,) = shop.town.parties([AccountKind.CUSTOMER], UGX)
    order = pay(shop.customer, nakato, 100_000, purpose=pb.PURPOSE_INTERNATIONAL, payee_currency="UGX")
    operation = await shop.run(order)
    quote = shop.leader.quote(
        kind=int(PaymentKind.PAY_REQUEST), payer_msisdn=shop.customer.phone, amount_minor=0,
        pay_request_number=operation.request_number,
    )  # fmt: skip
    assert (quote.status_name, quote.payee_amount_minor) == ("ok", 28_000)
    assert quote.requester_number == operation.transaction.requester.number != ""


async def test_a_quotation_serves_one_payment_and_is_freed_if_that_fails(shop: Shop) -> None:
    (nakato,) = shop.town.parties([AccountKind.CUSTOMER], UGX)
    order = pay(shop.till, nakato, 100_000, purpose=pb.PURPOSE_INTERNATIONAL, payee_currency="UGX")
    quoted = changed(order, quotation_id=(await shop.run(pb.Order(quotation=order.pay))).operation_id)
    shop.town.fund([(shop.till.account, -1_000_000)])
    assert ending(await shop.run(quoted)) == "insufficient_funds"
    shop.town.fund([(shop.till.account, 1_000_000)])
    answers = await shop.submit_all([shop.submission(quoted) for _ in range(2)])
    assert [ending(await shop.later(one.operation)) for one in answers] == ["completed", "quote_expired"]
    assert (ending(await shop.run(quoted)), shop.town.balance(nakato.account)) == ("quote_expired", 28_000)


async def test_a_key_that_only_reads_stores_no_refusal_of_a_payment(shop: Shop) -> None:
    reader, order = shop.key(rights=[RIGHT_READ]), pay(shop.customer, shop.till, consent_id="none")
    for refused in (order, pb.Order(quotation=changed(order, purpose=pb.PURPOSE_INTERNATIONAL).pay)):
        assert (await shop.submit(refused, credential=reader)).refusal.field == "credential"


async def test_unicode_spaces_in_a_reference_become_plain_and_hidden_characters_are_named(shop: Shop) -> None:
    done = await shop.run(pay(shop.till, shop.friend, reference="May\u00a02027\u202fpay"))
    assert (ending(done), done.transaction.reference) == ("completed", "May 2027 pay")
    assert "U+200B" in (await shop.submit(pay(shop.till, shop.friend, reference="May\u200b"))).refusal.sentence


async def test_a_currency_without_a_tariff_is_explained(shop: Shop) -> None:
    refused = await shop.run(pay(shop.till, shop.friend, currency="ZMW"))
    assert refused.refusal.sentence.startswith("the operator has no tariff for ZMW")


async def test_a_partys_number_at_its_limit_and_above(shop: Shop) -> None:
    for more, expected in ((0, "completed"), (1, "payee_not_found")):
        payee = Party(kind="msisdn", number=shop.friend.phone.rjust(NUMBER_CHARACTERS_MAX + more))
        assert ending(await shop.run(changed(pay(shop.till, shop.friend), payee=payee))) == expected
