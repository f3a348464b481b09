"""Money to another country from a feature phone, on the whole platform: what the screen promised is what arrives."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Iterator

import httpx
import pytest
from kibubu.config.v1 import config_pb2, config_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from cluster.setup import demo
from cluster.setup.demo import DEMO_PIN
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.vocabulary import AccountKind
from tests.cluster.phone import Customer, balance_minor, wait_for
from tests.cluster.test_sms import texts_to
from tests.ussd_edge.wires import AfricasTalking, Arkesel, Hubtel, Wire, replay
from ussd_edge.menu import texts
from ussd_edge.menu.fields import NUMBER_ABROAD

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(180)]
NewWire = Callable[..., Wire]
WIRES = (AfricasTalking, Arkesel, Hubtel)
by_wire = pytest.mark.parametrize("wire", WIRES, ids=lambda wire: wire.__name__)


def put_rate(operator: Caller, rate: str, valid_s: int) -> None:
    body = f'rate = "{rate}"\nvalid_s = {valid_s}\n'.encode()
    request = config_pb2.PutDocumentRequest(
        request_id=new_id(), kind="rates", key="KES/UGX", body=body, author="test", accept_unusual=True
    )
    answer = operator.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).PutDocument, request)
    assert answer.status_name == "ok", answer.status_name


@pytest.fixture
def rate(operator: Caller) -> Iterator[Callable[[str, int], None]]:
    yield lambda text, valid_s: put_rate(operator, text, valid_s)
    put_rate(operator, "28.45", 300)


@pytest.fixture
def ugandan(operator: Caller) -> Callable[..., str]:
    def make(name: str) -> str:
        msisdn = f"25677{secrets.randbelow(10**7):07}"
        account = demo.DemoAccount(name, "msisdn", msisdn, AccountKind.CUSTOMER, pin=DEMO_PIN, ledger=demo.LEDGER_UGX)
        demo.create_accounts(operator, [account])
        return msisdn

    return make


def ugx(operator: Caller, msisdn: str) -> int:
    handle = ledger_pb2.Handle(ledger=demo.LEDGER_UGX, key="msisdn", value=msisdn)
    request = ledger_pb2.LookupAccountsRequest(handles=[handle])
    found = operator.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).LookupAccounts, request)
    return int(found.accounts[0].balance_minor)


def connected(layout: Layout) -> httpx.AsyncClient:
    return httpx.AsyncClient(base_url=f"http://{layout.edge_address}", timeout=15)


@by_wire
async def test_it_arrives_as_promised_once_and_both_phones_read_of_it(
    wire: NewWire, cluster: Layout, operator: Caller, customer: Customer, ugandan: Callable[..., str],
    rate: Callable[[str, int], None],
) -> None:  # fmt: skip
    payer, payee = customer(name="Wangari"), ugandan("Nakato")
    phone = wire(msisdn=payer, session=secrets.token_hex(8))
    async with connected(cluster) as client:
        shown = await phone.journey(client, "12", f"+{payee}", "1000")
        assert shown.text.startswith(f"Send KES 1,000.00 to Nakato +{payee}? They get UGX 28,450 (rate 28.45 until "), (
            shown.text
        )
        rate("20", 300)  # what was promised is kept
        last = phone.typed(DEMO_PIN)
        many = await asyncio.gather(*(replay(phone, client, last) for _ in range(5)))
        many.append(await replay(phone, client, last))
    assert {one.text for one in many} == {many[0].text}
    assert many[0].text.startswith("Sent KES 1,000.00 to Nakato, who gets UGX 28,450. Fee 13.00. Balance 8,987.00.")
    assert (balance_minor(operator, payer), ugx(operator, payee)) == (898_700, 28_450)
    wait_for(lambda: len(texts_to(cluster, payer, payee)) == 2)
    told = dict(texts_to(cluster, payer, payee))
    assert f"Ksh1,000.00 sent to Nakato +{payee}, who gets USh28,450, on" in told[payer]
    assert f"You have received USh28,450 from Wangari +{payer} on" in told[payee]


async def test_a_rate_that_ran_out_is_never_paid(
    cluster: Layout, operator: Caller, customer: Customer, ugandan: Callable[..., str], rate: Callable[[str, int], None]
) -> None:
    sends = [(wire(msisdn=customer(), session=secrets.token_hex(8)), ugandan("Nakato")) for wire in WIRES]
    async with connected(cluster) as client:
        rate("28.45", 10)
        for phone, payee in sends:
            assert "rate 28.45" in (await phone.journey(client, "12", f"+{payee}", "1000")).text
        rate("29", 300)
        await asyncio.sleep(10)  # the promise's own time
        for phone, payee in sends:
            anew = await phone.type(client, DEMO_PIN)
            assert anew.text.startswith(
                f"{texts.RATE_CHANGED}\nSend KES 1,000.00 to Nakato +{payee}? They get UGX 29,000 (rate 29 "
            )
            assert (balance_minor(operator, phone.msisdn), ugx(operator, payee)) == (1_000_000, 0)
            await asyncio.sleep(1.1)  # a PIN that comes sooner is the gateway's retry: nobody reads so fast
            assert "who gets UGX 29,000." in (await phone.type(client, DEMO_PIN)).text
            for call in phone.sent:
                await replay(phone, client, call)
            assert (balance_minor(operator, phone.msisdn), ugx(operator, payee)) == (898_700, 29_000)


async def test_a_country_without_a_rate_and_a_number_without_an_account(
    cluster: Layout, operator: Caller, customer: Customer
) -> None:
    payer = customer()
    async with connected(cluster) as client:
        for number, told in (("+256772999999", "This number abroad is not registered."),
                             ("+255754000001", "This number abroad is not registered.")):  # fmt: skip
            phone = AfricasTalking(msisdn=payer, session=secrets.token_hex(8))
            assert (
                await phone.journey(client, "12", number, "1000")
            ).text == f"{told}\n{NUMBER_ABROAD.prompt}\n0 Back\n00 Home"
    assert balance_minor(operator, payer) == 1_000_000
