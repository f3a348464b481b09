"""A send that may be stopped, on the whole platform: from the phone's keys to the texts on both phones, with the leader
or the edge killed between the send and its end."""

from __future__ import annotations

import asyncio
import re
import secrets
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest
from kibubu.admin.v1 import admin_pb2, admin_pb2_grpc

from cluster.fraud import models
from cluster.operations import lifecycle
from cluster.operations.accounts import find_account
from cluster.setup.demo import DEMO_PIN
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import EDGE, NODE_IDS, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader
from kibubu_shared.admin.nodes.services import start_service
from node.storage.tariff_files import SAMPLE_FOLDER
from tests.cluster.phone import Customer, balance_minor, dial, wait_for
from tests.cluster.test_questions import AS_SHIPPED, ASKS_ALL
from tests.cluster.test_sms import texts_to
from tests.ussd_edge.wires import AfricasTalking, Arkesel, Hubtel, Wire, replay
from ussd_edge.menu import texts

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(300)]
SAMPLE = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_text(encoding="utf-8")
Kibubu = Callable[..., str]


@pytest.fixture
def stop_for(kibubu: Kibubu, operator: Caller, tmp_path: Path) -> Iterator[Callable[[int], None]]:
    """Puts a tariff with so many seconds in force; the others' tests find it without."""

    def put(stop_s: int) -> None:
        file = tmp_path / f"{stop_s}.toml"
        file.write_text(SAMPLE.replace("stop_s = 0", f"stop_s = {stop_s}"), encoding="utf-8")
        kibubu("tariff", "load", file, "--author", "Amina")

    yield put
    put(0)


@pytest.fixture
def asking(operator: Caller) -> Iterator[None]:
    models.change_thresholds(operator, ASKS_ALL, "test")
    yield
    models.change_thresholds(operator, AS_SHIPPED, "test")


def session() -> str:
    return secrets.token_hex(8)


def send(layout: Layout, payer: str, payee: str, amount: int, at: str) -> str:
    return dial(layout, payer, f"1*{payee}*{amount}*{DEMO_PIN}", at)


def edge_answers(layout: Layout) -> bool:
    try:
        return httpx.get(f"http://{layout.edge_address}/livez", timeout=5).status_code == 200
    except httpx.TransportError:
        return False


def test_a_send_is_stopped_with_one_key_and_only_its_payer_hears_of_it(
    cluster: Layout, customer: Customer, operator: Caller, stop_for: Callable[[int], None]
) -> None:
    stop_for(120)
    payer, payee, at = customer(name="Njeri"), customer(name="Kamau"), session()
    shown = send(cluster, payer, payee, 500, at)
    assert re.match(
        r"CON KES 500\.00 goes to Kamau in 1(20|1\d) s\. Fee 7\.00\.\n99 Stop this payment\n00 Home", shown
    ), shown
    assert dial(cluster, payer, f"1*{payee}*500*{DEMO_PIN}*1", at).startswith(
        "END Stopped. KES 500.00 for Kamau is back in your account. Balance 10,000.00."
    )
    assert (balance_minor(operator, payer), balance_minor(operator, payee)) == (1_000_000, 1_000_000)
    assert send(cluster, payer, payee, 500, at) == "END You stopped this payment. Nothing was paid."
    wait_for(lambda: texts_to(cluster, payer))
    (text,) = texts_to(cluster, payer, payee)
    assert re.match(
        r"[A-Z0-9]{10} You stopped your payment of Ksh500\.00 to Kamau\. The money is back in your account", text[1]
    )


def test_a_later_dial_offers_it_at_once_and_the_menu_lists_it(
    cluster: Layout, customer: Customer, operator: Caller, stop_for: Callable[[int], None], kibubu: Kibubu
) -> None:
    stop_for(120)
    payer, payee = customer(name="Njeri"), customer(name="Kamau")
    send(cluster, payer, payee, 500, session())
    later = session()
    assert re.match(r"CON KES 500\.00 goes to Kamau in \d+ s\.", dial(cluster, payer, "", later))
    assert dial(cluster, payer, "00", later).startswith("CON Kibubu\n1 Send money")
    listed = dial(cluster, payer, "00*9*7", later)
    number = re.search(r"\n(\d{3}): 500\.00 Kamau", listed)
    assert number is not None, listed
    with ThreadPoolExecutor(5) as phones:
        told = list(phones.map(lambda _: dial(cluster, payer, f"9*7*{number[1]}", session()), range(5)))
    stopped = [one for one in told if one.startswith("END Stopped. KES 500.00 for Kamau")]
    assert stopped, told
    assert balance_minor(operator, payer) == 1_000_000
    assert dial(cluster, payer, "9*7", session()) == "END There is no payment that can still be stopped."
    said = kibubu("pay", "send", payer, payee, "300", "--pin", DEMO_PIN, "--yes")
    assert "may be stopped for 120 s" in said
    receipt = re.search(r"receipt ([A-Z0-9]{10}); `kibubu stop-payment` takes it back until", said)
    assert receipt is not None, said
    assert "stopped: KES 300.00 to Kamau; available 10,000.00" in kibubu("stop-payment", payer, receipt[1])
    assert "stopped before: KES 300.00" in kibubu("stop-payment", payer, receipt[1])
    assert "send_money, KES, may be stopped for 120 s" in kibubu("tariff", "show")


def test_leader_and_edge_die_and_each_send_is_posted_once_or_stopped(
    cluster: Layout, customer: Customer, operator: Caller, stop_for: Callable[[int], None], kibubu: Kibubu
) -> None:
    stop_for(8)
    payer, payee = customer(name="Njeri"), customer(name="Kamau")
    at = [session() for _ in range(4)]
    for number, one in enumerate(at, 1):
        if one == at[3]:
            stop_for(120)  # This send is stopped after an election and a restart, however long they take.
        assert send(cluster, payer, payee, 100 * number, one).startswith("CON KES"), "it waits"
        if number == 1:
            assert balance_minor(operator, payee) == 1_000_000
    leader = find_leader(operator, cluster)
    processes.kill(cluster.pid_file(leader))
    processes.kill(cluster.pid_file(EDGE))
    start_service(cluster, EDGE)
    wait_for(lambda: edge_answers(cluster))
    wait_for(lambda: dial(cluster, payer, f"1*{payee}*400*{DEMO_PIN}*1", at[3]).startswith("END Stopped. KES 400.00"))
    wait_for(lambda: balance_minor(operator, payee) == 1_060_000)
    assert send(cluster, payer, payee, 100, at[0]).startswith("END Sent KES 100.00 to Kamau.")
    late = dial(cluster, payer, f"1*{payee}*200*{DEMO_PIN}*1", at[1])
    assert late.startswith(("END Too late", "END Sent KES 200.00")), late
    assert balance_minor(operator, payer) == 1_000_000 - 10_000 - 20_000 - 30_000 - 1_400
    wait_for(lambda: len(texts_to(cluster, payee)) == 3 and len(texts_to(cluster, payer)) == 4)
    assert sum("You have received" in text for _, text in texts_to(cluster, payee)) == 3
    receipt = re.search(r"^[A-Z0-9]{10}", texts_to(cluster, payee)[0][1])
    assert receipt is not None
    assert "refused: too_late_to_stop" in kibubu("stop-payment", payer, receipt[0], fails=True)
    lifecycle.up(cluster, lambda _: None, seed=False)
    for node_id in NODE_IDS:
        stub = admin_pb2_grpc.AdminServiceStub(operator.channel(cluster.api_address(node_id)))
        assert stub.Verify(admin_pb2.VerifyRequest(), timeout=60).ok


async def question(wire: Wire, client: httpx.AsyncClient, payee: str) -> int:
    """The amount that it was asked about, in a later session where the sidecar was late and nobody was asked."""
    for amount in range(101, 131):
        shown = await wire.journey(client, "1", payee, str(amount), DEMO_PIN)
        if "0 Do not pay" in shown.text:
            return amount
        await wire.type(client, "1")  # Stop the send, or it would be posted during a later test.
        wire.session = session()
    raise AssertionError(f"nobody was asked: {shown.text}")


def right(question: str, payee: str) -> str:
    return payee[-3:] if "3 digits" in question else "2"


@pytest.mark.parametrize("wire", [AfricasTalking, Arkesel, Hubtel], ids=lambda wire: wire.__name__)
@pytest.mark.parametrize("dies", [False, True], ids=["edge lives", "edge killed"])
async def test_a_question_is_answered_and_the_payment_then_stopped(
    wire: Callable[..., Wire], dies: bool, cluster: Layout, customer: Customer, operator: Caller,
    stop_for: Callable[[int], None], asking: None,
) -> None:  # fmt: skip
    """With the edge killed between the two: what the phone sends again is answered once, and can be stopped yet."""
    await asyncio.to_thread(stop_for, 120)
    payer, payee = customer(name="Njeri"), customer(name="Kamau")
    phone = wire(msisdn=payer, session=session())
    async with httpx.AsyncClient(base_url=f"http://{cluster.edge_address}", timeout=20) as client:
        amount = await question(phone, client, payee)
        before = balance_minor(operator, payee), available_minor(operator, payer)
        asked = await replay(phone, client, phone.sent[-1])
        sent = await phone.type(client, right(asked.text, payee))
        assert re.match(
            rf"KES {amount}\.00 goes to Kamau in 1(20|1\d) s\. Fee 7\.00\.\n99 Stop this payment\n00 Home", sent.text
        ), sent.text
        assert balance_minor(operator, payee) == before[0]
        assert available_minor(operator, payer) == before[1] - 100 * amount - 700
    if dies:
        await asyncio.to_thread(kill_edge, cluster)
    async with httpx.AsyncClient(base_url=f"http://{cluster.edge_address}", timeout=20) as client:
        again = await replay(phone, client, phone.sent[-1])
        if dies and wire is Arkesel:  # the embedded store went with its process; the list is in the ledger
            assert again.text == texts.LOST
            phone.session = session()
            listed = await phone.journey(client, "9", "7")
            number = re.search(rf"\n(\d{{3}}): {amount}\.00 Kamau", listed.text)
            assert number is not None, listed.text
            stopped = await phone.type(client, number[1])
        else:
            assert f"KES {amount}.00 goes to Kamau in 1" in again.text, again.text
            stopped = await phone.type(client, "1")
            twice = await replay(phone, client, phone.sent[-1])
            assert twice == stopped or twice.text == "You stopped this payment. Nothing was paid."
    assert stopped.text.startswith(f"Stopped. KES {amount}.00 for Kamau is back in your account."), stopped.text
    assert (balance_minor(operator, payee), available_minor(operator, payer)) == before
    await asyncio.to_thread(
        wait_for, lambda: any(f"stopped your payment of Ksh{amount}" in t for _, t in texts_to(cluster, payer))
    )
    assert not any(f"Ksh{amount}.00" in text for _, text in texts_to(cluster, payee))


def test_a_wrong_answer_leaves_nothing_to_stop(
    cluster: Layout, customer: Customer, operator: Caller, stop_for: Callable[[int], None], asking: None
) -> None:
    """It waits for an analyst, whose it is then; a stop says so, and changes nothing."""
    stop_for(120)
    payer, payee, at = customer(name="Njeri"), customer(name="Kamau"), session()
    shown = send(cluster, payer, payee, 150, at)
    if "0 Do not pay" not in shown:
        dial(cluster, payer, f"1*{payee}*150*{DEMO_PIN}*1", at)  # stops the send
        pytest.skip("the sidecar did not answer in time: nobody was asked")
    wrong = "000" if "3 digits" in shown else "9"
    held = dial(cluster, payer, f"1*{payee}*150*{DEMO_PIN}*{wrong}", at)
    assert "is being checked" in held, held
    assert dial(cluster, payer, "9*7", session()) == "END There is no payment that can still be stopped."
    assert (balance_minor(operator, payee), available_minor(operator, payer)) == (1_000_000, 1_000_000 - 15_700)


def kill_edge(cluster: Layout) -> None:
    assert processes.kill(cluster.pid_file(EDGE))
    start_service(cluster, EDGE)
    wait_for(lambda: edge_answers(cluster))


def available_minor(operator: Caller, msisdn: str) -> int:
    return find_account(operator, msisdn).available_minor
