"""What reaches a ResultURL."""

from __future__ import annotations

import asyncio

from kibubu.business.v1.keys_pb2 import RIGHT_PAY_OUT
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountKind
from tests.api_edge.running import auth_of
from tests.api_edge.shop import Shop

STATUS, REVERSAL = "transactionstatus/v1/query", "reversal/v1/request"


async def test_a_pay_out_its_status_and_the_balance(shop: Shop) -> None:
    accepted, paid = (await shop.converse()).json(), await shop.result()
    assert (paid["TransactionAmount"], paid["B2CUtilityAccountAvailableFunds"]) == (50, 999_950)
    for name in ("ConversationID", "OriginatorConversationID"):
        await shop.converse(STATUS, OriginalConversationID=accepted[name])
        assert (await shop.result())["ReceiptNo"] == paid["TransactionReceipt"]
    await shop.converse(STATUS, TransactionID="NOSUCH0000")
    assert (await shop.result())["ResultCode"] == "R000002"
    await shop.converse("accountbalance/v1/query")
    assert "&Utility Account|KES|999950.00|999950.00|0.00|0.00&" in (await shop.result())["AccountBalance"]
    await shop.converse(REVERSAL, TransactionID=paid["TransactionID"])  # the phone agrees
    assert ((await shop.result())["ResultCode"], shop.gained_minor) == (0, 0)


async def test_a_key_that_may_not_read_hears_no_balance(shop: Shop) -> None:
    shop.http.auth = auth_of(shop.api.key([shop.paybill], "sandbox", rights=[RIGHT_PAY_OUT]))
    await shop.converse()
    assert (await shop.result())["B2CUtilityAccountAvailableFunds"] == ""
    assert (await shop.converse("accountbalance/v1/query")).status_code == 403
    assert (await shop.converse(STATUS, TransactionID="NOSUCH0000")).status_code == 403


async def test_a_payment_is_reversed_once(shop: Shop) -> None:
    await shop.push()
    receipt = (await shop.push_result())["CallbackMetadata"]["Item"][1]["Value"]
    await shop.converse(REVERSAL, TransactionID=receipt)
    result = await shop.result()
    assert (result["OriginalTransactionID"], result["CreditPartyPublicName"][:12]) == (receipt, shop.phone)
    await shop.converse(REVERSAL, TransactionID=receipt, Remarks="again")
    assert ((await shop.result())["ResultCode"], shop.gained_minor) == ("R000001", 0)
    await shop.converse(STATUS, TransactionID=receipt)
    assert (await shop.result())["TransactionStatus"] == "Reversed"


async def test_a_reversal_of_too_much_or_from_another_short_code_is_refused_as_such(shop: Shop) -> None:
    await shop.push()
    receipt = (await shop.push_result())["CallbackMetadata"]["Item"][1]["Value"]
    for changes, code, says in (
        ({"Amount": 55}, 3, "KES 50.00"),
        ({"Amount": 20, "ReceiverParty": shop.till.number}, 2028, "ReceiverParty: "),
        ({"Amount": 20}, 0, "successfully"),
        ({"Amount": 31}, 3, "KES 30.00"),
    ):
        await shop.converse(REVERSAL, TransactionID=receipt, **changes)
        result = await shop.result()
        assert (result["ResultCode"], says in result["ResultDesc"]) == (code, True), result
    assert shop.gained_minor == -3_000


async def test_a_status_query_with_a_placeholder_receipt_finds_the_conversation(shop: Shop) -> None:
    accepted, paid = (await shop.converse()).json(), await shop.result()
    for name in ("ConversationID", "OriginatorConversationID"):
        await shop.converse(STATUS, TransactionID="0000000000000", OriginalConversationID=accepted[name])
        assert (await shop.result())["ReceiptNo"] == paid["TransactionReceipt"]


async def test_what_no_second_person_decides_goes_to_the_timeout_url(shop: Shop) -> None:
    (till,) = shop.town.parties([AccountKind.TILL], shillings=100)
    shop.http.auth = auth_of(shop.api.key([till], "careful", approval_above_minor=0))
    await shop.converse(PartyA=till.number)
    shop.town.pass_time(shop.api.leader, 30 * 86_400)
    assert ((await shop.result("/late"))["ResultCode"], shop.gained_minor) == (1019, 0)


async def test_a_numeric_conversation_id_can_be_queried(shop):
    await shop.converse(OriginatorConversationID=12345)
    receipt = (await shop.result())["TransactionReceipt"]
    await shop.converse(STATUS, OriginalConversationID=12345)
    assert (await shop.result())["ReceiptNo"] == receipt


async def test_the_name_in_a_status_result_is_not_logged_and_is_erased(shop):
    store = shop.town.node.store
    shop.town.node.encrypt()
    first = store.applied_position + 1
    await shop.converse()
    paid = await shop.result()
    await shop.converse(STATUS, TransactionID=paid["TransactionID"])
    assert (await shop.result())["CreditPartyName"] == paid["ReceiverPartyPublicName"]
    name = paid["ReceiverPartyPublicName"].split(" - ")[1]
    async with asyncio.timeout(30):
        while name not in (await shop.http.get("/kibubu/v1/deliveries/2")).text:
            await asyncio.sleep(0.05)
    assert not [one for one in store.export(first, store.applied_position, 1 << 30) if name.encode() in one.entry]
    erasure = raft_pb2.EraseAccount(account_number=shop.customers["pays"].account)
    await shop.api.leader.admission.submit(commands=[raft_pb2.Command(request_id=b"e" * 16, erase_account=erasure)])
    assert name not in (await shop.http.get("/kibubu/v1/deliveries/2")).text
    await shop.http.post("/kibubu/v1/deliveries/2/resend")
    assert name not in (await shop.receiver.next()).body.decode()
