"""The bank rail between the simulated bank and an in-process leader, in both directions."""

from __future__ import annotations

import asyncio
import re
from datetime import UTC, datetime

import pytest
from aiohttp import web
from kibubu.rails.v1 import rails_pb2 as pb

from connectors.iso20022 import reading
from connectors.iso20022.documents import DOCUMENT_BYTES_MAX, parse
from connectors.iso20022.writing import Holder, Original, Status, Writer, original_of
from connectors.listeners import serving
from connectors.simulator import bank
from connectors.simulator.bank import BANK, BANK_ID, HOLDER, KIBUBU_ID, TRUST_ACCOUNT
from connectors.simulator.network import Reply, Scenario
from node.ledger import ruleset
from tests.connectors.rig import LOOPBACK, Rig
from tests.connectors.test_iso20022 import detail, entry, group_status, notification, report_of, reversal_of
from tests.service.one_node import raw
from tests.service.products.rails.exchange import FUNDS_MINOR, PRICE_MINOR

WRITER, NOW, OTIENO = Writer(BANK_ID, KIBUBU_ID), datetime(2027, 1, 1, tzinfo=UTC), "0712000002"


async def status_of(rig: Rig, message: bytes) -> str:
    (status,) = reading.read_statuses(parse((await rig.post_as_bank(message)).body))
    return f"{status.code} {status.reason}".strip()


async def test_the_payer_sees_the_holder_of_the_account(rig: Rig) -> None:
    assert (await rig.quote(BANK, "0100000001")).payee_name == HOLDER
    assert (await rig.quote(BANK, "0100000000")).status_name == "payee_not_found"


async def test_a_partner_may_post_its_replies_later(rig: Rig) -> None:
    later: list[asyncio.Task] = []

    async def accept(request: web.Request) -> web.Response:
        if (document := parse(await request.read())).kind == "acmt.023":
            holder = Holder(reading.read_enquiries(document)[0][0], is_verified=True, name="Later")
            later.append(asyncio.create_task(rig.post_as_bank(WRITER.holders("", [holder], NOW))))
        return web.Response(status=202)

    app = web.Application()
    app.router.add_post("/iso20022", accept)
    async with serving(app, LOOPBACK) as port:
        rig.urls[BANK] = f"http://127.0.0.1:{port}"
        await rig.restart()
        assert (await rig.quote(BANK, "0100000001")).payee_name == "Later"
        await rig.buy(BANK, 1)
        await rig.work()
        await asyncio.gather(*later)
    assert await rig.state(1) == pb.STATE_ACCEPTED
    await rig.post_as_bank(WRITER.status_report([Status(original_of(raw(1)), "ACSC")], NOW))
    assert await rig.state(1) == pb.STATE_SETTLED


@pytest.mark.parametrize(("statuses", "state"), [(("ACCC",), pb.STATE_ACCEPTED), (("ACSP",), pb.STATE_SETTLED)])
async def test_the_configuration_says_which_status_is_final(rig: Rig, statuses: tuple[str], state: int) -> None:
    rig.bank_settings = {"settled_statuses": statuses}
    await rig.restart()
    await rig.buy(BANK, 1)
    await rig.work()
    assert await rig.state(1) == state


@pytest.mark.parametrize("reply", [Reply.LOSE_REQUEST, Reply.DUPLICATE])
async def test_a_rejection_as_unknown_or_duplicate_is_not_refunded(rig: Rig, reply: Reply) -> None:
    rig.network.script = lambda _: (Scenario.STALL, reply)
    await rig.buy(BANK, 1)
    await rig.run_to_the_end()
    assert await rig.exchange.in_review() == [1]


@pytest.mark.parametrize(("number", "amount", "minor"), [(1, "49.99", 4_999), (1, "50.01", 5_001), (2, "50", 5_000)])
async def test_any_return_but_a_full_one_goes_to_suspense_once(rig: Rig, number: int, amount: str, minor: int) -> None:
    await rig.buy(BANK, 1)
    await rig.run_to_the_end()
    for _ in range(2):
        assert (await rig.post_as_bank(bank.returned(raw(number).hex(), f"KES {amount}"))).status == 204
    assert (await rig.state(1), rig.balance_minor("suspense")) == (pb.STATE_SETTLED, minor)
    assert rig.money() == (PRICE_MINOR + rig.fee_minor, PRICE_MINOR - minor)


async def test_a_repeated_full_return_refunds_once(rig: Rig) -> None:
    await rig.buy(BANK, 1)
    await rig.run_to_the_end()
    for _ in range(2):
        await rig.post_as_bank(bank.returned(raw(1).hex(), "KES 050.000"))
    assert (await rig.state(1), rig.money(), rig.balance_minor("suspense")) == (pb.STATE_REVERSED, (0, 0), 0)


async def test_the_bank_can_ask_for_a_customers_name(rig: Rig) -> None:
    async def holder(account: str) -> Holder:
        enquiry = WRITER.enquiry("e1", pb.Destination(code=KIBUBU_ID, account=account), NOW)
        return reading.read_holders(parse((await rig.post_as_bank(enquiry)).body))[0]

    assert await holder(OTIENO) == Holder("e1", is_verified=True, name="Otieno")
    assert await holder("0712999999") == Holder("e1", is_verified=False, reason="AC01")


async def test_an_incoming_transfer_is_credited_once_whatever_is_lost(rig: Rig) -> None:
    transfer, request = bank.transfer(raw(7), OTIENO, 12_345, "KES"), WRITER.status_request(original_of(raw(7)), NOW)
    await rig.forge(BANK, transfer)
    assert await status_of(rig, request) == "PDNG AG09"
    for rig.lose in ("request", "response"):
        assert (await rig.post_as_bank(transfer)).status == 503
    await rig.restart()
    assert await asyncio.gather(*(status_of(rig, one) for one in (transfer, transfer, request))) == ["ACCC"] * 3
    assert await status_of(rig, bank.transfer(raw(7), OTIENO, 99_999, "KES")) == "RJCT AM05"
    assert (rig.balance_minor("otieno"), rig.balance_minor("bank")) == (FUNDS_MINOR + 12_345, -12_345)


@pytest.mark.parametrize(
    ("old", "new", "status"),
    [
        (OTIENO, "0712999999", "RJCT AC01"), (">123.45<", ">123.456<", "RJCT AM12"), (">123.45<", ">-1<", "RJCT AM12"),
        ('"KES"', '"UGX"', "RJCT AM12"), (KIBUBU_ID, "OTHER", "RJCT AGNT"), ('"KES"', '"NGN"', "RJCT FF01"),
    ],
)  # fmt: skip
async def test_a_transfer_that_cannot_be_credited_is_rejected(rig: Rig, old: str, new: str, status: str) -> None:
    assert (
        await status_of(rig, bank.transfer(raw(7), OTIENO, 12_345, "KES").replace(old.encode(), new.encode())) == status
    )
    assert rig.balance_minor("bank") == 0


@pytest.mark.parametrize(("old", "new"), [(OTIENO, "0712999999"), (KIBUBU_ID, "OTHER")])
async def test_without_the_right_to_reject_the_money_goes_to_suspense(rig: Rig, old: str, new: str) -> None:
    rig.bank_settings = {"may_reject": False}
    await rig.restart()
    message = bank.transfer(raw(7), OTIENO, 500, "KES").replace(old.encode(), new.encode())
    assert [await status_of(rig, message) for _ in range(2)] == ["ACWP"] * 2
    assert (rig.balance_minor("suspense"), rig.balance_minor("otieno")) == (500, FUNDS_MINOR)


async def without_the_right_to_reject(rig: Rig, **settings: str) -> None:
    rig.bank_settings = {"may_reject": False, **settings}
    await rig.restart()


async def incoming_reviews(rig: Rig) -> list[pb.IncomingPayment]:
    return [*(await rig.exchange.call("ListIncomingPayments", currency="KES", only_review=True)).payments]


def without_ids(message: bytes) -> bytes:
    return re.sub(rb"<(TxId|UETR)>.*?</\1>", b"", message)


async def test_a_transfer_without_ids_that_cannot_be_rejected_goes_to_suspense_once(rig: Rig) -> None:
    message = without_ids(bank.transfer(raw(7), OTIENO, 500, "KES"))
    assert await status_of(rig, message) == "RJCT CH21"
    await without_the_right_to_reject(rig)
    resent = with_texts(message, CreDtTm="2027-01-02T00:00:00Z")
    assert [await status_of(rig, one) for one in (message, resent)] == ["ACWP"] * 2
    assert rig.balance_minor("suspense") == 500
    twins = re.sub(rb"<CdtTrfTxInf>.*</CdtTrfTxInf>", rb"\g<0>\g<0>", with_texts(message, MsgId="M2", NbOfTxs="2"))
    for _ in range(2):
        await rig.post_as_bank(twins)
    assert (rig.balance_minor("suspense"), rig.balance_minor("otieno")) == (1_500, FUNDS_MINOR)


async def test_equal_transfers_with_different_settlement_dates_both_reach_staff(rig: Rig) -> None:
    await without_the_right_to_reject(rig)
    message = without_ids(bank.transfer(raw(7), OTIENO, 500, "KES"))
    for day in (b"2027-01-02", b"2027-02-02"):
        header = b"<IntrBkSttlmDt>%b</IntrBkSttlmDt><SttlmInf>" % day
        assert await status_of(rig, message.replace(b"<SttlmInf>", header)) == "ACWP"
        unusable = bank.transfer(raw(8), OTIENO, 500, "KES").replace(b">5.00<", b">5.001<")
        assert await status_of(rig, unusable.replace(b"<SttlmInf>", header)) == "PDNG"
    assert (rig.balance_minor("suspense"), len(await incoming_reviews(rig))) == (1_000, 2)


async def test_a_provisional_transfer_without_ids_is_only_reserved(rig: Rig) -> None:
    await without_the_right_to_reject(rig, provisional_status="ACCP")
    assert await status_of(rig, without_ids(bank.transfer(raw(7), OTIENO, 500, "KES"))) == "ACCP"
    assert rig.balance_minor("bank") == 0


@pytest.mark.parametrize("has_ids", [True, False])
@pytest.mark.parametrize("amount", ["KES 5.001", "KES -1", "KES 99999999999999999", "XXX 5", "NGN 5"])
async def test_an_unusable_amount_that_cannot_be_rejected_goes_to_review(rig: Rig, amount: str, has_ids: bool) -> None:
    await without_the_right_to_reject(rig)
    good = bank.transfer(raw(7), OTIENO, 500, "KES")
    message = good.replace(b'"KES">5.00<', '"{}">{}<'.format(*amount.split()).encode())
    message = message if has_ids else without_ids(message)
    resent = with_texts(message, MsgId="M2") if has_ids else message
    assert [await status_of(rig, one) for one in (message, resent)] == ["PDNG"] * 2
    (review,) = await incoming_reviews(rig)
    assert all(text in review.received.detail for text in (amount, OTIENO, raw(7).hex()))
    assert (review.resolutions, review.shortfall_minor) == ([pb.INCOMING_RESOLUTION_CLOSE], 0)
    assert rig.balance_minor("bank") == 0
    assert (await status_of(rig, good), rig.balance_minor("otieno")) == ("ACCC", FUNDS_MINOR + 500)


async def test_a_reused_transaction_id_that_cannot_be_rejected_goes_to_review(rig: Rig) -> None:
    await without_the_right_to_reject(rig)
    first, second = (bank.transfer(raw(7), OTIENO, minor, "KES") for minor in (500, 600))
    assert [await status_of(rig, one) for one in (first, second, second, first)] == ["ACCC", *["RJCT AM05"] * 2, "ACCC"]
    (review,) = await incoming_reviews(rig)
    assert ("KES 6.00" in review.received.detail, rig.balance_minor("otieno")) == (True, FUNDS_MINOR + 500)


async def test_an_unusable_amount_during_an_upgrade_must_be_repeated_after_it(rig: Rig) -> None:
    await without_the_right_to_reject(rig)
    rig.exchange.node.put_rules(ruleset.SAFEGUARDS)
    message = bank.transfer(raw(7), OTIENO, 500, "KES").replace(b">5.00<", b">5.001<")
    assert (await rig.post_as_bank(message)).status == 503


async def test_deposits_issue_float_once_and_only_on_the_trust_account(rig: Rig) -> None:
    batch = entry("B1", "30", detail("10", "TILL 123456"), detail("20", "my rent"))
    entries = [entry("D1", "1", detail("1", "TILL 123456")), entry("D2", "1", detail("1", "TILL 123456")), batch]
    await rig.forge(BANK, notification(*entries))
    await rig.post_as_bank(notification(*entries, account="999"))
    assert rig.balance_minor("till") == 0
    for _ in range(2):
        assert (await rig.post_as_bank(notification(*entries, account=TRUST_ACCOUNT))).status == 204
    assert (rig.balance_minor("till"), rig.balance_minor("suspense")) == (1_200, 2_000)


async def test_money_that_has_arrived_in_another_message_issues_no_float(rig: Rig) -> None:
    await rig.post_as_bank(notification(entry("B1", "30")))
    await rig.post_as_bank(notification(entry("B1", "30", detail("10", "123456"), detail("20", "123456"))))
    await rig.post_as_bank(bank.transfer(raw(7), OTIENO, 500, "KES"))
    await rig.post_as_bank(notification(entry("D1", "5", detail("5", "123456", f"<TxId>{raw(7).hex()}</TxId>"))))
    assert (rig.balance_minor("till"), rig.balance_minor("suspense")) == (0, 3_500)


async def test_a_batch_whose_payments_are_booked_is_not_booked_again_as_a_whole(rig: Rig) -> None:
    await rig.post_as_bank(notification(entry("B1", "30", detail("10", "123456"), detail("20", "123456"))))
    assert (await rig.post_as_bank(notification(entry("B1", "30")))).status == 204
    assert (rig.balance_minor("till"), rig.balance_minor("suspense")) == (3_000, 0)


async def test_a_reversal_is_taken_back_and_doubtful_credits_wait_in_suspense(rig: Rig) -> None:
    await rig.post_as_bank(notification(entry("D1", "5", detail("5", "123456"))))
    reversal = entry("D1", "5").replace("<Sts>", "<RvslInd>true</RvslInd><Sts>").replace("CRDT", "DBIT")
    doubtful = entry("", "7", detail("7", "123456")), entry("D1", "6", detail("6", "123456"))
    for _ in range(2):
        assert (await rig.post_as_bank(notification(reversal, *doubtful))).status == 204
    assert (rig.balance_minor("till"), rig.balance_minor("suspense")) == (0, 1_300)


async def test_a_credit_that_undoes_a_reversal_waits_in_suspense_once(rig: Rig) -> None:
    deposit = entry("D1", "5", detail("5", "123456"))
    undone = deposit.replace("<Sts>", "<RvslInd>true</RvslInd><Sts>")
    for one in [deposit, undone.replace("CRDT", "DBIT"), undone] * 2:
        assert (await rig.post_as_bank(notification(one))).status == 204
    assert (rig.balance_minor("till"), rig.balance_minor("suspense")) == (0, 500)


def with_texts(message: bytes, **texts: str) -> bytes:
    for name, text in texts.items():
        message, count = re.subn(f"<{name}>.*?<".encode(), f"<{name}>{text}<".encode(), message)
        assert count, name
    return message


@pytest.mark.parametrize(
    ("paid", "texts"), [((1, 2), {"RtrId": "1", "OrgnlEndToEndId": "NOTPROVIDED"}), ((1, 1), {"RtrId": "NOTPROVIDED"})]
)
async def test_returns_that_lack_an_identifier_are_told_apart(rig: Rig, paid: tuple, texts: dict) -> None:
    for number, payment in [*enumerate(paid)] * 2:
        await rig.post_as_bank(with_texts(bank.returned(raw(payment).hex(), "KES 20"), MsgId=f"M{number}", **texts))
    assert rig.balance_minor("suspense") == 4_000


async def test_reversals_that_lack_an_identifier_are_told_apart(rig: Rig) -> None:
    await rig.post_as_bank(bank.transfer(raw(7), OTIENO, 500, "KES"))
    for message_id in "ABAB":
        await rig.post_as_bank(with_texts(reversal_of(raw(7).hex(), "KES 2"), MsgId=message_id, RvslId="NOTPROVIDED"))
    assert rig.balance_minor("otieno") == FUNDS_MINOR + 100


@pytest.mark.parametrize(("own", "others"), [("", ""), ("NARR", ""), ("", group_status("other", "ACSC"))])
async def test_a_group_that_is_rejected_as_a_duplicate_moves_no_money(rig: Rig, own: str, others: str) -> None:
    await rig.buy(BANK, 1)
    await rig.work()
    await rig.post_as_bank(bank.transfer(raw(7), OTIENO, 500, "KES"))
    for key in (raw(1).hex(), raw(7).hex()):
        answer = await rig.post_as_bank(report_of(group_status(key, "RJCT", "DU01") + others, key, own))
        assert answer.status == 204
    assert (await rig.state(1), rig.balance_minor("otieno")) == (pb.STATE_ACCEPTED, FUNDS_MINOR + 500)


@pytest.mark.parametrize("version", ["PACS.008.001.08", "NOTPROVIDED"])
async def test_a_rejection_need_not_spell_the_original_messages_name(rig: Rig, version: str) -> None:
    await rig.post_as_bank(bank.transfer(raw(7), OTIENO, 500, "KES"))
    await post_status(rig, original_of(raw(7))._replace(version=version), "RJCT", "AB05")
    assert rig.balance_minor("otieno") == FUNDS_MINOR


async def post_status(rig: Rig, original: Original, code: str, reason: str = "") -> int:
    assert (await rig.post_as_bank(WRITER.status_report([Status(original, code, reason)], NOW))).status == 204
    return rig.balance_minor("otieno") - FUNDS_MINOR


async def test_a_reversal_and_a_late_rejection_take_a_credit_back(rig: Rig) -> None:
    await rig.post_as_bank(bank.transfer(raw(7), OTIENO, 500, "KES"))
    for _ in range(2):
        await rig.post_as_bank(reversal_of(raw(7).hex(), "KES 2"))
    assert await post_status(rig, original_of(raw(7)), "RJCT", "AM05") == 300
    assert await post_status(rig, original_of(raw(7))._replace(end_to_end_id="other"), "RJCT", "AB05") == 300
    assert await post_status(rig, original_of(raw(7)), "RJCT", "AB05") == 0
    for message in (WRITER.status_request(original_of(raw(7)), NOW), bank.transfer(raw(7), OTIENO, 500, "KES")):
        assert await status_of(rig, message) == "RJCT MS03"


async def test_a_reversal_during_an_upgrade_must_be_repeated_after_it(rig: Rig) -> None:
    rig.exchange.node.put_rules(ruleset.SAFEGUARDS)
    await rig.post_as_bank(bank.transfer(raw(7), OTIENO, 500, "KES"))
    reversal = reversal_of(raw(7).hex(), "KES 5")
    assert (await rig.post_as_bank(reversal)).status == 503
    assert await post_status(rig, original_of(raw(7)), "ACSC") == 500
    rig.exchange.node.put_rules()
    assert ((await rig.post_as_bank(reversal)).status, rig.balance_minor("otieno")) == (204, FUNDS_MINOR)


async def test_a_provisional_transfer_is_credited_on_the_schemes_confirmation(rig: Rig) -> None:
    rig.bank_settings = {"provisional_status": "ACCP"}
    await rig.restart()
    assert await status_of(rig, bank.transfer(raw(7), OTIENO, 500, "KES")) == "ACCP"
    assert [await post_status(rig, original_of(raw(7)), code) for code in ("ACSP", "ACSC", "ACSC")] == [0, 500, 500]


async def test_the_status_of_another_transfer_refunds_nothing(rig: Rig) -> None:
    await rig.buy(BANK, 1)
    await rig.work()
    copied = original_of(raw(1))._replace(message_id="theirs")
    for transaction_id in ("theirs", ""):
        await post_status(rig, copied._replace(transaction_id=transaction_id), "RJCT", "AC01")
    assert await status_of(rig, bank.transfer(raw(1), "0712999999", 1, "KES")) == "RJCT AC01"
    await post_status(rig, copied, "RJCT", "AC01")
    assert await rig.state(1) == pb.STATE_ACCEPTED


async def test_a_settlement_after_a_refund_reopens_the_payment(rig: Rig) -> None:
    await rig.buy(BANK, 1)
    await rig.work()
    for code in ("RJCT", "ACSC"):
        await post_status(rig, original_of(raw(1)), code)
    assert (await rig.state(1), await rig.exchange.in_review()) == (pb.STATE_FAILED, [1])


async def test_two_banks_may_use_one_transaction_id(rig: Rig) -> None:
    def with_first_id(message: bytes, number: int) -> bytes:
        message = message.replace(BANK_ID.encode(), b"BANK%d" % number)
        return message.replace(b"TxId>%032x" % number, b"TxId>1")

    for number, payee, status in ((7, OTIENO, "ACCC"), (8, "0712999999", "RJCT AC01"), (9, OTIENO, "ACCC")):
        request, transfer = (
            WRITER.status_request(original_of(raw(number)), NOW),
            bank.transfer(raw(number), payee, 5, "KES"),
        )
        answers = [await status_of(rig, with_first_id(one, number)) for one in (request, transfer, transfer, request)]
        assert answers == ["PDNG AG09", *[status] * 3]
    assert rig.balance_minor("otieno") == FUNDS_MINOR + 10


async def receive_from_two_banks(rig: Rig, number: int) -> None:
    for sender in (b"BANK1", b"BANK2"):
        message = bank.transfer(raw(number), OTIENO, 500, "KES").replace(BANK_ID.encode(), sender)
        assert await status_of(rig, message) == "ACCC"


async def test_a_deposit_with_the_transaction_id_of_two_banks_issues_no_float(rig: Rig) -> None:
    await receive_from_two_banks(rig, 7)
    for _ in range(2):
        await rig.post_as_bank(notification(entry("D1", "5", detail("5", "123456", f"<TxId>{raw(7).hex()}</TxId>"))))
    assert (rig.balance_minor("till"), rig.balance_minor("suspense")) == (0, 500)


async def test_a_status_that_also_fits_the_transfers_of_two_banks_refunds_nothing(rig: Rig) -> None:
    await rig.buy(BANK, 1)
    await rig.work()
    await receive_from_two_banks(rig, 1)
    assert await post_status(rig, original_of(raw(1)), "RJCT", "AC01") == 1_000
    assert await rig.state(1) == pb.STATE_ACCEPTED


@pytest.mark.filterwarnings("ignore:Sending a large body")
async def test_bad_messages_are_refused(rig: Rig) -> None:
    transfer = bank.transfer(raw(7), OTIENO, 500, "KES")
    for message, status, text in (
        (transfer.replace(b"pacs.008", b"pain.001"), 400, b"must be one of"),
        (transfer.replace(b"<NbOfTxs>1", b"<NbOfTxs>2"), 400, b"NbOfTxs"),
        (transfer.ljust(DOCUMENT_BYTES_MAX + 1), 413, b""),
    ):
        answer = await rig.post_as_bank(message)
        assert (answer.status, text in answer.body) == (status, True)
    assert rig.balance_minor("bank") == 0
