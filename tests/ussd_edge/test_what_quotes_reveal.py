"""The screen before the PIN reveals no balance and few names, and the PIN pays only the account that it showed."""

from __future__ import annotations

import itertools

import pytest
from kibubu.payments.v1 import payments_pb2 as p
from kibubu.raft.v1 import raft_pb2

from node.service.limits import CAP_PROBE_S, CAP_PROBES_AT_ONCE_MAX, NAME_LOOKUPS_DAY_MAX
from tests.service.leader import SENT, Leader
from tests.service.one_node import PIN
from tests.ussd_edge.wires import AfricasTalking, Arkesel
from ussd_edge.menu import texts

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler
_SESSIONS = itertools.count()


def strangers(streets, count):
    numbers = [f"07130000{number:02}" for number in range(count)]
    for number in numbers:
        streets.town.node.account("msisdn", f"254{number[1:]}", name=f"Stranger {number[-2:]}")
    return numbers


async def dial(streets, *inputs):
    """On a new edge, so that nothing but the ledger can remember."""
    streets.pass_s(3)
    async with streets.edge() as edge:
        return (await AfricasTalking(session=f"s{next(_SESSIONS)}").journey(edge, *inputs)).text


def restart_leader(streets):
    now_ns = streets.town.leader.now_ns
    streets.town.lead(Leader(streets.town.node))
    streets.town.leader.now_ns = now_ns


async def test_unpaid_lookups_stop_showing_names_on_any_edge_and_after_a_restart(streets):
    numbers = strangers(streets, 12)
    shown = ["Stranger" in await dial(streets, "1", number, "1") for number in numbers[:8]]
    assert shown == [True] * (1 + NAME_LOOKUPS_DAY_MAX) + [False] * 2
    restart_leader(streets)  # a node's memory grants one name; the count is in the ledger
    assert ["Stranger" in await dial(streets, "1", number, "1") for number in numbers[8:11]] == [True, False, False]
    assert "Stranger 01" in await dial(streets, "1", numbers[1], "1")  # already seen
    assert texts.NAME_WITHHELD in await dial(streets, "1", numbers[11], "1")
    assert (await dial(streets, "1", numbers[11], "10", PIN)).startswith("Sent KES 10.00 to Stranger 11")
    streets.pass_s(86_400)
    assert all(["Stranger" in await dial(streets, "1", number, "1") for number in numbers[6:10]])


async def test_a_customer_who_pays_everybody_always_sees_the_name_without_a_record(streets):
    for number in strangers(streets, 2 * NAME_LOOKUPS_DAY_MAX):
        before = streets.town.node.store.applied_position
        assert "Stranger" in await dial(streets, "1", number, "10")
        assert streets.town.node.store.applied_position == before
        assert (await dial(streets, "1", number, "10", PIN)).startswith("Sent")


async def test_a_payment_that_fails_on_purpose_does_not_reveal_a_withheld_name(streets):
    *others, last = strangers(streets, NAME_LOOKUPS_DAY_MAX + 2)
    for number in others:
        await dial(streets, "1", number, "1")
    async with streets.edge() as edge:
        screens = [await AfricasTalking(session="a").journey(edge, "1", last, "50000", PIN)]
        screens.append(await AfricasTalking(session="b").dial(edge))
        screens.append(await AfricasTalking(session="c").dial(edge, f"1*{last}*1*1111*1112*1113"))
        screens.append(await AfricasTalking(session="d").dial(edge))
    assert not [one.text for one in screens if "Stranger" in one.text]


async def test_a_quote_abroad_says_that_its_name_is_withheld(streets):
    for number in strangers(streets, NAME_LOOKUPS_DAY_MAX + 1):
        await dial(streets, "1", number, "1")
    shown = await dial(streets, "1", "+256772000001", "500")
    assert texts.NAME_WITHHELD in shown
    assert "Nakato" not in shown


async def test_a_locked_account_is_shown_no_name(streets):
    streets.town.node.command(block_account=raft_pb2.BlockAccount(account_number=streets.town.people["wanjiku"]))
    assert await streets.town.client.screen_reads.quote(p.Payment(**SENT)) is None
    quote = await streets.town.client.quote(p.Payment(**SENT))
    assert (quote.payee_name, quote.is_name_withheld) == ("", True)


def cap_otieno(streets, balance_max):
    body = (
        f'[[tier]]\nnumber = 1\nname = "a"\ncurrency = "KES"\nutc_offset_minutes = 180\nbalance_maximum = {balance_max}'
    )
    node = streets.town.node
    node.command(put_document=raft_pb2.PutDocument(kind="tiers", key="tiers", body=body.encode(), author="amina"))
    node.command(set_tier=raft_pb2.SetTier(account_number=streets.town.people["otieno"], tier=1))


async def test_the_payees_balance_cap_is_reported_only_after_pin_and_funds(streets):
    cap_otieno(streets, 11_000)
    for amount in ("999", "1001", "50000"):
        assert texts.PIN in await dial(streets, "1", "0712000002", amount)
    assert "balance limit" not in await dial(streets, "1", "0712000002", "50000", PIN)
    assert "balance limit" in await dial(streets, "1", "0712000002", "1001", PIN)


@pytest.mark.parametrize("fast_path_from", [1, 100], ids=["vectorised", "staged"])
async def test_a_payer_cannot_measure_a_balance_with_refused_payments(streets, fast_path_from):
    cap_otieno(streets, 11_000)
    streets.town.leader.pipeline.fast_path_from = fast_path_from
    for amount in range(2_000, 2_000 - CAP_PROBES_AT_ONCE_MAX, -1):
        assert "balance limit" in await dial(streets, "1", "0712000002", str(amount), PIN)
    assert "balance limit" in await dial(streets, "1", "0712000002", "10", PIN)  # it would fit
    assert (await dial(streets, "1", "0712000003", "10", PIN)).startswith("Sent")
    streets.pass_s(CAP_PROBE_S)
    assert (await dial(streets, "1", "0712000002", "10", PIN)).startswith("Sent")


@pytest.mark.parametrize("wire", [AfricasTalking, Arkesel])
@pytest.mark.parametrize("fast_path_from", [1, 100], ids=["vectorised", "staged"])
async def test_a_number_that_changes_hands_before_the_pin_is_not_paid_under_the_old_name(streets, wire, fast_path_from):
    node, phone = streets.town.node, wire()
    streets.town.leader.pipeline.fast_path_from = fast_path_from
    node.put_rules()
    async with streets.edge() as edge:
        assert "Otieno" in (await phone.journey(edge, "1", "0712000002", "500")).text
        handle = raft_pb2.AccountHandle(key="msisdn", value="254712000002")
        node.command(remove_handle=raft_pb2.RemoveHandle(account_number=streets.town.people["otieno"], handle=handle))
        streets.town.people["heir"] = node.account("msisdn", "254712000002", name="Baraka")
        streets.pass_s(3)
        shown = (await phone.type(edge, PIN)).text
        assert shown.startswith(texts.PAYEE_CHANGED)
        assert "Baraka" in shown
        assert (streets.balance("heir"), streets.balance("wanjiku")) == (0, 1_000_000)
        streets.pass_s(3)
        assert (await phone.type(edge, PIN)).text.startswith("Sent KES 500.00 to Baraka")
