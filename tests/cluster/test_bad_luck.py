"""Bad luck at the worst moment, on real processes: whatever is killed between the PIN and the answer, whoever is raced,
money moves once or not at all, and what the last screen says is true."""

from __future__ import annotations

import asyncio
import re
import secrets
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest

from cluster.operations.accounts import find_account
from cluster.setup.demo import DEMO_PIN
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import EDGE, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader
from kibubu_shared.admin.nodes.services import start_service
from tests.cluster.phone import Customer, balance_minor, dial_now, wait_for
from tests.ussd_edge.wires import AfricasTalking, Arkesel, Hubtel, Wire, replay
from ussd_edge.menu import texts

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]
NewWire = Callable[..., Wire]
AGENT = "20001"


def session() -> str:
    return secrets.token_hex(8)


def connected(layout: Layout, timeout_s: float = 20) -> httpx.AsyncClient:
    return httpx.AsyncClient(base_url=f"http://{layout.edge_address}", timeout=timeout_s)


def start_edge(layout: Layout) -> None:
    def answers() -> bool:
        try:
            return httpx.get(f"http://{layout.edge_address}/livez", timeout=2).status_code == 200
        except httpx.HTTPError:
            return False

    assert start_service(layout, EDGE)
    wait_for(answers)


@pytest.mark.parametrize("wire", [AfricasTalking, Arkesel, Hubtel], ids=lambda wire: wire.__name__)
async def test_the_edge_is_killed_between_the_pin_and_the_answer(
    wire: NewWire, cluster: Layout, operator: Caller, customer: Customer
) -> None:
    payer, payee = customer(), customer(name="Njeri")
    phone = wire(msisdn=payer, session=session())
    leader = find_leader(operator, cluster)
    others = [node_id for node_id in cluster.node_ids if node_id != leader]
    async with connected(cluster) as client:
        await phone.journey(client, "1", payee, "500")
        last = phone.typed(DEMO_PIN)
        for node_id in others:  # nothing commits, so nothing is answered
            assert processes.pause(cluster.pid_file(node_id))
        try:
            waiting = asyncio.ensure_future(replay(phone, client, last))
            await asyncio.sleep(0.3)  # not a moment that must be met: any between PIN and answer is as bad
            assert not waiting.done()
            assert processes.kill(cluster.pid_file(EDGE))
            with pytest.raises(httpx.HTTPError):
                await waiting
        finally:
            for node_id in others:
                processes.resume(cluster.pid_file(node_id))
    await asyncio.to_thread(wait_for, lambda: find_leader(operator, cluster) != "")
    await asyncio.to_thread(start_edge, cluster)
    async with connected(cluster) as client:
        shown = await replay(phone, client, last)
        again = await replay(phone, client, last)
    assert (shown.ends, again.text) == (True, shown.text)
    if wire is Arkesel:  # the embedded store went with its process: nothing is known, and nothing else is said
        assert shown.text == texts.LOST
        assert balance_minor(operator, payee) in (1_000_000, 1_050_000)
    else:
        assert shown.text.startswith("Sent KES 500.00 to Njeri."), shown.text
        assert (balance_minor(operator, payer), balance_minor(operator, payee)) == (949_300, 1_050_000)


async def test_the_leader_is_killed_between_the_pin_and_five_answers(
    cluster: Layout, operator: Caller, customer: Customer
) -> None:
    payer, payee = customer(), customer(name="Njeri")
    phone = AfricasTalking(msisdn=payer, session=session())
    async with connected(cluster) as client:
        await phone.journey(client, "1", payee, "500")
        last = phone.typed(DEMO_PIN)
        many = [asyncio.ensure_future(replay(phone, client, last)) for _ in range(5)]
        await asyncio.sleep(0)
        assert processes.kill(cluster.pid_file(find_leader(operator, cluster)))
        shown = await asyncio.gather(*many)
        await asyncio.to_thread(wait_for, lambda: find_leader(operator, cluster) != "")
        after = await replay(phone, client, last)
    assert after.text.startswith("Sent KES 500.00 to Njeri. Fee 7.00. Balance 9,493.00."), after.text
    unknown = "We do not know yet"
    assert all(one.text == after.text or one.text.startswith((unknown, texts.BUSY)) for one in shown)
    assert (balance_minor(operator, payer), balance_minor(operator, payee)) == (949_300, 1_050_000)


@pytest.fixture
def trusted(customer: Customer, kibubu: Callable[..., str], tmp_path: Path) -> Customer:
    """Makes a customer whom the fraud check lets through: a payment that is held races with nothing."""

    def make(opening_minor: int) -> str:
        msisdn, rules = customer(opening_minor), tmp_path / "rules.toml"
        rules.write_text(f'lists = [{{msisdn = "{msisdn}", verdict = "allow", until = 2100-01-01}}]')
        kibubu("document", "put", "fraud_rules", rules, "--yes")
        return msisdn

    return make


def test_two_phones_drain_one_account(cluster: Layout, operator: Caller, customer: Customer, trusted: Customer) -> None:
    payer, first, second = trusted(1_000_000), customer(), customer()

    def draw(number: int) -> str:
        return dial_now(cluster, payer, f"1*{(first, second)[number % 2]}*2000*{DEMO_PIN}", session())

    with ThreadPoolExecutor(12) as both:
        screens = list(both.map(draw, range(12)))
    sent = sum(screen.startswith("END Sent KES 2,000.00") for screen in screens)
    poor = sum(
        screen == "END Insufficient balance. You need 2,033.00 with the fee and have 1,868.00. Nothing was paid."
        for screen in screens
    )
    assert (sent, poor) == (4, 8), screens
    received = balance_minor(operator, first) + balance_minor(operator, second) - 2_000_000
    assert received == sent * 200_000
    assert 0 <= balance_minor(operator, payer) < 1_000_000 - received


@pytest.mark.parametrize("order", ["race", "race again", "reversal first", "cash first"])
def test_a_reversal_raced_with_the_receivers_cash_out(
    cluster: Layout, operator: Caller, customer: Customer, trusted: Customer, order: str
) -> None:
    payer, receiver = customer(), trusted(0)
    sent = dial_now(cluster, payer, f"1*{receiver}*1000*{DEMO_PIN}", session())
    receipt = re.search(r"\b[A-Z0-9]{10}\b", sent)
    assert receipt is not None, sent
    steps = [(payer, f"9*2*{receipt[0]}*{DEMO_PIN}"), (receiver, f"7*{AGENT}*900*{DEMO_PIN}")]
    way = -1 if order == "cash first" else 1
    with ThreadPoolExecutor(2 if order.startswith("race") else 1) as both:
        told = list(both.map(lambda step: dial_now(cluster, *step, session()), steps[::way]))[::way]
    reserved = told[0].startswith("END Reversal requested.")
    left_minor = balance_minor(operator, receiver)
    if told[1].startswith("END Collect KES 900.00 in cash"):
        assert left_minor < 10_000
        assert find_account(operator, receiver).available_minor == (0 if reserved else left_minor), told
    else:
        assert reserved, told
        assert left_minor == 100_000
        assert find_account(operator, receiver).available_minor < 10_000
    again = dial_now(cluster, receiver, f"7*{AGENT}*900*{DEMO_PIN}", session())
    assert not again.startswith("END Collect"), (told, again)


def test_numbers_in_every_form_reach_the_same_account(cluster: Layout, operator: Caller, customer: Customer) -> None:
    payer, payee = customer(), customer(name="Njeri")
    national = payee[3:]
    for form in (f"0{national}", national, f"+{payee}", payee):
        shown = dial_now(cluster, payer, f"1*{form}*100", session())
        assert shown.startswith(f"CON Send KES 100.00 to Njeri 0{national}?"), (form, shown)
    foreign = dial_now(cluster, payer, "1*+256772000001*100", session())
    assert foreign.startswith("CON Send KES 100.00 to Nakato +256772000001? They get UGX")


@pytest.mark.parametrize("amount", ["1.000", "USD 100", "10 00", "1e3", "-5", "0.00", "0.001", "abc", "١٠٠", "9" * 12])
def test_what_is_no_amount_is_asked_for_again(
    cluster: Layout, operator: Caller, customer: Customer, amount: str
) -> None:
    payer, payee = customer(), customer()
    shown = dial_now(cluster, payer, f"1*{payee}*{amount}", session())
    assert shown.startswith("CON Invalid amount. Enter e.g. 500 or 500.50."), shown
    assert balance_minor(operator, payer) == 1_000_000
    assert "Send KES 250.50" in dial_now(cluster, payer, f"1*{payee}* 250.5 ", session())


def test_the_same_id_says_so_long_after(cluster: Layout, operator: Caller, customer: Customer) -> None:
    """The store of sessions is gone, the payment is not: the path alone leads to its outcome."""
    payer, payee, number = customer(), customer(name="Njeri"), session()
    path = f"1*{payee}*500*{DEMO_PIN}"
    first = dial_now(cluster, payer, path, number)
    processes.kill(cluster.pid_file(EDGE))
    start_edge(cluster)
    assert dial_now(cluster, payer, path, number) == first
    assert balance_minor(operator, payee) == 1_050_000
