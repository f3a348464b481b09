"""The customers, played from the workstation with the installed client. `open` makes their accounts; `pay` sends money
and dials the edges for as long as the file `paying` is there, and records each answer; `audit` asks the ledger about
each recorded payment, and for each balance; `hand-over` has one node give the lead to another."""

import asyncio
import itertools
import json
import os
import subprocess
import sys
import time
import tomllib
import urllib.parse
import urllib.request
from pathlib import Path

from kibubu.admin.v1 import admin_pb2, admin_pb2_grpc
from kibubu.config.v1 import config_pb2, config_pb2_grpc
from kibubu.payments.v1 import payments_pb2

# The release's guide launches in Kenya, and today's in Ghana.
PHONES = {one: [f"{start}{number:05d}" for number in range(60)] for one, start in (("KES", 2547110), ("GHS", 2332410))}
PIN, OPENING_MINOR = "2468", 1_000_000
PAUSE_S, DEADLINE_S = 0.2, 60.0
RECORD, PAYING = Path("customers.jsonl"), Path("paying")


def currency_in(home=Path()):
    return tomllib.loads((home / "kibubu/cluster.toml").read_text())["currency"]


def pairs():
    return itertools.pairwise(itertools.cycle(PHONES[currency_in()]))


def open_accounts(demo, caller):
    terms = {"kind": demo.AccountKind.CUSTOMER, "pin": PIN, "opening_minor": OPENING_MINOR}
    terms |= {"ledger": 936, "tier": 2} if currency_in() == "GHS" else {}
    demo.create_accounts(caller, [demo.DemoAccount("Achieng", "msisdn", one, **terms) for one in PHONES[currency_in()]])


def open_with_approval(demo, caller):
    """The opening balances wait for a second approver."""
    try:
        open_accounts(demo, caller)
    except demo.SeedError as error:
        if "waits_for_another_person" not in str(error):
            raise
    request = config_pb2.ListProposalsRequest()
    (pending,) = caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).ListProposals, request).proposals
    as_baraka = [Path(sys.executable).with_name("kibubu"), "--cluster", "kibubu/staff/baraka/cluster.toml"]
    subprocess.run([*as_baraka, "proposal", "approve", pending.proposal_id, "--yes"], check=True)
    open_accounts(demo, caller)  # This moves nothing again, and fails unless every opening balance has arrived.


def record(**fields):
    with RECORD.open("a") as file:
        print(json.dumps({**fields, "time": time.strftime("%X")}), file=file)


async def pay(client):
    dialling = asyncio.create_task(asyncio.to_thread(dial))
    for payer, payee in pairs():
        if not PAYING.exists():
            break
        payment = payments_pb2.Payment(
            payment_id=os.urandom(16), kind=payments_pb2.PAYMENT_KIND_SEND_MONEY, payer_msisdn=payer, payee=payee,
            amount_minor=(100 if currency_in() == "KES" else 10) * (10 + os.urandom(1)[0]), currency=currency_in(),
        )  # fmt: skip
        try:
            outcome = await client.pay(payments_pb2.MakePaymentRequest(payment=payment, pin=PIN))
        except Exception as error:
            record(kind="payment", status=repr(error))
        else:
            record(
                kind="payment", status=outcome.status_name, id=payment.payment_id.hex(), receipt=outcome.receipt,
                payer=payer, payee=payee, amount_minor=outcome.amount_minor, fee_minor=outcome.fee_minor,
            )  # fmt: skip
        await asyncio.sleep(PAUSE_S)
    await dialling


def dial():
    """Up to the screen that names the payee, which the edge learns from the ledger. Nothing is tried twice."""
    secret = Path("kibubu/secrets/ussd").read_text().strip()
    for host, (payer, payee) in zip(itertools.cycle("123"), pairs(), strict=False):
        if not PAYING.exists():
            return
        form = {"sessionId": os.urandom(8).hex(), "serviceCode": "*384*100#", "phoneNumber": f"+{payer}"}
        body = urllib.parse.urlencode({**form, "text": f"1*0{payee[3:]}*300"}).encode()
        try:
            url = f"http://host{host}.example.org:7151/ussd/africastalking"
            request = urllib.request.Request(url, body, {"x-kibubu-gateway-secret": secret})
            with urllib.request.urlopen(request, timeout=10) as answer:
                screen = answer.read().decode()
        except OSError as error:
            screen = repr(error)
        record(kind="dial", host=f"host{host}", status="ok" if "Achieng" in screen else screen)
        time.sleep(2 * PAUSE_S)


async def audit(client):
    paid = [one for one in map(json.loads, RECORD.read_text().splitlines()) if one.get("receipt")]
    ids, balances = {}, {}
    for one in paid:
        if (answer := await client.lookup_receipt(one["receipt"])).found:
            ids[one["receipt"]] = answer.payment.payment_id.hex()
    for phone in PHONES[currency_in()]:
        request = payments_pb2.CheckBalanceRequest(
            request_id=os.urandom(16), msisdn=phone, pin=PIN, currency=currency_in()
        )
        balances[phone] = (await client.check_balance(request)).balance_minor
    Path("audit.json").write_text(json.dumps({"ids": ids, "balances": balances}))


async def main(action, *nodes):
    from cluster.clients import operator_client
    from cluster.environment import existing_layout
    from cluster.setup import demo
    from kibubu_shared.admin.calls import operator_caller

    if action == "open":
        with operator_caller(existing_layout()) as caller:
            return open_with_approval(demo, caller)
    if action == "hand-over":
        with operator_caller(existing_layout()) as caller:
            stub = admin_pb2_grpc.AdminServiceStub(caller.channel(existing_layout().api_address(nodes[0])))
            return stub.TransferLeadership(
                admin_pb2.TransferLeadershipRequest(target_node_id=nodes[1]), DEADLINE_S, wait_for_ready=True
            )
    async with operator_client(existing_layout(), deadline_s=DEADLINE_S) as client:
        return await {"pay": pay, "audit": audit}[action](client)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
