"""The screens and SMS of vouchers, on the real ledger."""

from __future__ import annotations

import re

import httpx
import pytest
from kibubu.raft.v1 import raft_pb2

from node.ledger import tiers
from node.outputs.feed.events import FeedReader
from tests.service.one_node import PIN
from tests.ussd_edge.sms.test_messages import STYLE, WORDS_OF
from tests.ussd_edge.streets import Streets
from tests.ussd_edge.wires import AfricasTalking
from ussd_edge.sms.formatting import SmsFormatters
from ussd_edge.sms.messages import messages_of

WANJIKU, OTIENO, AGENT, RECEIVER = "254712000001", "254712000002", "254711000001", "254712000099"
COLLECT, PAY_OUT = ("9", "12"), ("10", "3")
TIER = b'[[tier]]\nnumber = 9\nname = "small"\ncurrency = "KES"\nutc_offset_minutes = 180\nbalance_maximum = 100\n'


async def send(edge: httpx.AsyncClient) -> tuple[str, str]:
    """Returns the receipt and the secret."""
    text = (await AfricasTalking(session="send").journey(edge, "8", "0712000099", "500", PIN)).text
    return text.split()[-1], re.findall(r"Withdrawal code (\d{6})", text)[0]


def texts_to(streets: Streets, msisdn: str) -> list[str]:
    store = streets.town.node.store
    page = FeedReader(store, streets.town.leader.view).read(
        1, 0, store.applied_position, payments=True, transfers=False, notices=True
    )
    every = (sms for event in page.events for sms in messages_of(event, SmsFormatters(WORDS_OF, STYLE)))
    return [sms.text for sms in every if sms.msisdn == msisdn]


async def test_new_account_collects_a_voucher_only_with_its_secret(streets: Streets) -> None:
    async with streets.edge() as edge:
        receipt, secret = await send(edge)
        streets.town.people["receiver"] = streets.town.node.account("msisdn", RECEIVER, pin=PIN)
        phone = AfricasTalking(RECEIVER, "a")
        wrong = await phone.journey(edge, *COLLECT, receipt.lower(), f"{(int(secret) + 1) % 10**6:06}")
        assert wrong.text.startswith("Wrong withdrawal code. Ask the sender for it.\nEnter withdrawal code")
        assert streets.balance("receiver") == 0
        for other in (OTIENO, AGENT):
            refused = await AfricasTalking(other, other).journey(edge, *COLLECT, receipt, secret)
            assert refused.text.startswith("There is no such voucher.\nEnter")
        done = await phone.type(edge, secret)
    assert done.text.startswith("The voucher of KES 500.00 is now in your account. ")
    assert streets.balance("receiver") == 50_000
    assert "You have received Ksh500.00 from a voucher on " in texts_to(streets, RECEIVER)[-1]


async def test_voucher_over_the_balance_limit_says_where_to_get_it(streets: Streets) -> None:
    node = streets.town.node
    node.put_rules()
    async with streets.edge() as edge:
        receipt, secret = await send(edge)
        node.command(put_document=raft_pb2.PutDocument(kind=tiers.KIND, key=tiers.KEY, body=TIER, author="a"))
        node.command(set_tier=raft_pb2.SetTier(account_number=node.account("msisdn", RECEIVER, pin=PIN), tier=9))
        refused = await AfricasTalking(RECEIVER, "a").journey(edge, *COLLECT, receipt, secret)
        question = await (agent := AfricasTalking(AGENT, "b")).journey(edge, *PAY_OUT, receipt, secret)
        paid = await agent.type(edge, PIN)
    assert question.text.startswith(f"Pay out voucher {receipt}? First ask for its amount.\n")
    assert refused.text == "This would exceed your balance limit. Collect it in cash from an agent."
    assert paid.text.startswith("Hand out KES 500.00 in cash.")


@pytest.mark.parametrize("is_same_edge", [True, False])
async def test_agent_sees_nothing_of_a_voucher_before_giving_its_number(streets: Streets, is_same_edge: bool) -> None:
    streets.town.leader.view.voucher_needs_number = True
    async with streets.edge() as edge, streets.edge() as other:
        receipt, secret = await send(edge)
        guesser, agent = AfricasTalking(AGENT, "a"), AfricasTalking(AGENT, "b")
        asked = await guesser.journey(edge, *PAY_OUT, receipt, secret)
        assert asked.text.startswith("Enter the recipient's phone number\n")
        assert (await guesser.type(edge, "0712000098")).text.startswith("There is no such voucher.\n")
        await agent.journey(edge, *PAY_OUT, receipt, secret)
        question = await agent.type(edge if is_same_edge else other, "0712000099")
        assert question.text.startswith(f"Pay out voucher {receipt} of KES 500.00?")
        assert (await agent.type(edge if is_same_edge else other, PIN)).text.startswith("Hand out KES 500.00 in cash.")


async def test_sender_learns_that_a_voucher_is_locked(streets: Streets) -> None:
    async with streets.edge() as edge:
        receipt, secret = await send(edge)
        wrong = f"{(int(secret) + 1) % 10**6:06}"
        streets.town.node.account("msisdn", RECEIVER, pin=PIN)
        for number in range(3):
            await AfricasTalking(RECEIVER, f"a{number}").journey(edge, *COLLECT, receipt, wrong)
        streets.town.leader.view.voucher_needs_number = True
        for number in range(2):
            await AfricasTalking(AGENT, f"b{number}").journey(edge, *PAY_OUT, receipt, wrong, "0712000099", PIN)
        listed = await AfricasTalking(session="c").journey(edge, "9", "9", PIN)
    assert listed.text.endswith("500.00 for 0712000099: locked")
    warning, locked = texts_to(streets, WANJIKU)[-2:]
    assert warning.startswith("Wrong withdrawal codes were entered for a voucher you sent.")
    assert locked.startswith("A voucher you sent is locked after wrong withdrawal codes.")


async def test_taking_a_voucher_back_names_its_number(streets: Streets) -> None:
    async with streets.edge() as edge:
        receipt, _ = await send(edge)
        phone = AfricasTalking(session="a")
        question = await phone.journey(edge, "9", "2", receipt)
        done = await phone.type(edge, PIN)
    assert question.text.startswith("Cancel the voucher of KES 500.00 for 0712000099? No fee.\n")
    assert done.text.startswith("You cancelled the voucher of KES 500.00 for 0712000099. Balance 10,000.00. ")
    assert not [text for text in texts_to(streets, WANJIKU) if "Vouchers" in text or " to  " in text]


@pytest.mark.parametrize(("item", "payee"), [("8", "0712000099"), ("1", "0712000002")])
async def test_last_step_sent_again_with_another_pin_shows_no_balance(streets: Streets, item: str, payee: str) -> None:
    async with streets.edge() as edge:
        phone = AfricasTalking()
        first = await phone.journey(edge, item, payee, "500", PIN)
        phone.inputs.pop()
        again = await phone.type(edge, "1357")
    assert again.text.endswith(first.text.split()[-1])
    assert "Balance" not in again.text
    assert "Withdrawal code" not in again.text
