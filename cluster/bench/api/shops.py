"""Creates the businesses of the API benchmarks, and builds their requests."""

from __future__ import annotations

import asyncio
import base64
import random
import uuid
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.keys_pb2 import Key, KeyAccount
from kibubu.business.v1.operations_pb2 import STATE_FAILED, ListOperationsRequest
from kibubu.payments.v1 import payments_pb2

from cluster.bench.load import PAID_MINOR, Payers
from cluster.operations import api_keys
from cluster.setup.demo import DEMO_PIN, DemoAccount, create_accounts
from kibubu_client import Client, id_bytes, new_id
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.vocabulary import AccountKind

REQUESTS_PER_S = 1_000_000  # High enough that the key's rate limit never applies.
PAYMENTS_AT_ONCE = 256
_HEAD = (
    b"POST /v1.2/mm/transactions/type/merchantpay HTTP/1.1\r\nHost: edge\r\nContent-Type: application/json\r\n"
    b"%bX-CorrelationID: %08x-0000-4000-8000-%012x\r\nContent-Length: %d\r\n\r\n"
)
_BODY = (
    b'{"amount":"150.00","currency":"KES","debitParty":[{"key":"msisdn","value":"+%b"}],'
    b'"creditParty":[{"key":"accountid","value":"%b"}]}'
)


@dataclass(frozen=True, slots=True)
class Shop:
    till: str
    account_number: int
    credential: Credential
    callback_url: str


def open_shop(caller: Caller, till: str, callback_url: str, opening_minor: int = 0) -> Shop:
    """Create a business with a till and an API key that has every right."""
    create_accounts(caller, [DemoAccount(f"Shop {till}", "till", till, AccountKind.TILL, opening_minor=opening_minor)])
    credential = Credential(key_id=str(uuid.uuid4()), secret=api_keys.new_secret())
    key = Key(
        key_id=credential.key_id, business=f"shop-{till}", holder="bench", rights=api_keys.RIGHTS.values(),
        accounts=[KeyAccount(kind="till", number=till, currency="KES")], requests_per_s_max=REQUESTS_PER_S,
    )  # fmt: skip
    (account,) = api_keys.put_key(caller, key, credential.secret).key.accounts
    return Shop(till, account.account_number, credential, callback_url)


def requests_to_pay(shops: Sequence[Shop], payers: Payers) -> Callable[[], bytes]:
    """Return a function that builds a GSMA request to pay, from a random shop to the next customer."""
    prepared = [(shop.till.encode(), _headers(shop)) for shop in shops]

    def request() -> bytes:
        till, headers = random.choice(prepared)
        body = _BODY % (payers.take()[0].encode(), till)
        return _HEAD % (headers, random.getrandbits(32), random.getrandbits(48), len(body)) + body

    return request


def _headers(shop: Shop) -> bytes:
    basic = base64.b64encode(f"{shop.credential.key_id}:{shop.credential.secret}".encode())
    return b"Authorization: Basic %b\r\nX-Callback-URL: %b\r\n" % (basic, shop.callback_url.encode())


async def check_requests(client: Client, shops: Sequence[Shop]) -> int:
    """Return the number of requests to pay in the ledger. Raises RuntimeError if a recent one failed immediately.

    The GSMA API also answers 202 to such requests, which are cheaper and would inflate the result.
    """
    total = 0
    for shop in shops:
        page = await client.list_operations(ListOperationsRequest(credential=shop.credential))
        for operation in page.operations:
            if operation.state == STATE_FAILED and operation.ended_at_once:
                raise RuntimeError(
                    f"requests to pay have failed, so the measurement is invalid: {operation.refusal.sentence}"
                )
        total += page.total
    return total


async def pay_shops(client: Client, shops: Sequence[Shop], payers: Payers, count: int) -> int:
    """Make `count` till payments as customers, and return how many were paid. The fraud check may hold some."""
    turns = iter(range(count))

    async def pay(turn: int) -> bool:
        payment = payments_pb2.Payment(
            payment_id=id_bytes(new_id()), kind=payments_pb2.PAYMENT_KIND_PAY_TILL, payer_msisdn=payers.take()[0],
            payee=shops[turn % len(shops)].till, amount_minor=PAID_MINOR, currency="KES",
        )  # fmt: skip
        return (await client.pay(payments_pb2.MakePaymentRequest(payment=payment, pin=DEMO_PIN))).status_name == "ok"

    async def phone() -> int:
        return sum([await pay(turn) for turn in turns])

    return sum(await asyncio.gather(*(phone() for _ in range(PAYMENTS_AT_ONCE))))
