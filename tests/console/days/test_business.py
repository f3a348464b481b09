"""A day in a shop, whose two people begin with their invitations: one with an app's codes, one with a passkey."""

import csv
import io
import re
import threading
import time
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import quote

import httpx
import pyotp
import pytest
from kibubu.business.v1.keys_pb2 import RIGHT_PAY_OUT, Key
from kibubu.business.v1.operations_pb2 import SubmitOperationsRequest
from kibubu.business.v1.operations_pb2_grpc import OperationsServiceStub
from selenium.webdriver.common.virtual_authenticator import VirtualAuthenticatorOptions

from cluster.operations.credentials import all_keys, new_secret, put_key
from console.app import ROUTES
from console.navigation import EVERYBODY
from tests.cluster.phone import wait_for

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(300)]
PASSWORD = "sukuma wiki na ugali"
FIELDS = """q day from to currency account number kind amount node tier party earned percent receipt before older
    delivery settlement phone url as"""


class Accepting(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def shop_system():
    with HTTPServer(("127.0.0.1", 0), Accepting) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture
def authenticator(browser):
    browser.add_virtual_authenticator(VirtualAuthenticatorOptions(has_user_verification=True, is_user_verified=True))
    yield
    browser.remove_virtual_authenticator()


def begin(desk, town, name, till):
    invitation = town.kibubu(
        "console", "invite", name, "--role", "business", "--business", "soko", "--account", f"till:{till}"
    )
    desk.forget()
    desk.go("/")
    desk.send("#invited", token=invitation.strip())
    desk.fill("main form", new_password=PASSWORD, again=PASSWORD)


def test_a_day_in_a_shop(desk, town, at_desk, shop_system, authenticator, tmp_path):
    till, customer, supplier = (
        town.outlet("till", "Soko la Mboga", 2_000_000),
        town.customer("Wanjiru <i>"),
        town.customer("Kimani", 0),
    )
    begin(desk, town, "rehema", till)
    desk.see("welcome")
    desk.press("[data-passkey]")
    desk.follow("rehema")
    assert "Passkeys: 1" in desk.see("own-login")
    desk.send("#unlock", unlock_proof=PASSWORD)
    assert len(desk.text(".secret").split()) == 5
    desk.follow("Remove passkeys")
    desk.see("remove-passkeys")
    desk.fill("main form", password=PASSWORD)
    desk.press("[data-passkey]")
    desk.shows("The passkeys were removed.")
    assert "Passkeys: 1" in desk.text()  # the one that confirmed the form
    begin(desk, town, "juma", till)
    desk.send("main form", code=pyotp.TOTP(desk.text("#code-secret").replace(" ", "")).now())
    assert "Transfer by the operator +20,000.00 20,000.00" in desk.see("business-today-empty")

    desk.follow("Callbacks")
    desk.send("#address", url=f"http://{shop_system}/paid")
    desk.follow("Today")
    receipt = town.pay(customer, till, 45_000, "PAY_TILL").receipt
    desk.shows("Today's takings KES 450.00")  # by itself
    seen = desk.see("business-today")
    assert f"Wanjiru <i> 07*****{customer[-3:]} {receipt}" in seen
    desk.follow("Refund")
    desk.see("business-refund")
    before_minor = town.account(customer).balance_minor
    desk.send("#refund", amount="100")
    desk.shows("Paid", "#now")
    assert town.account(customer).balance_minor == before_minor + 10_000
    desk.follow("Callbacks")
    desk.shows("Delivered", reloads=True)
    desk.see("business-callbacks")
    assert f"A callback was delivered to {shop_system}." in at_desk("care").get("/search", q=receipt)

    town.kibubu("api", "account", f"till:{till}", "--approval-above", "1000")
    desk.follow("Pay-outs")
    desk.send("#pay", phone=f"0{supplier[3:]}", amount="5,000", reference="Nyanya")
    assert "Pay to Kimani" in desk.text()
    desk.press("#confirm button")
    assert "Pending approval" in desk.text()
    assert desk.all('[value="approve"]') == []
    assert re.search(
        r"juma Business requested approval .{0,80}KES 5,000.00 to Kimani", at_desk("operations").get("/trail")
    )
    worker = town.customer("Naliaka", 0)
    (salaries := tmp_path / "salaries.csv").write_text(f"phone,amount\n{worker},1200\n{worker},x\n")
    desk.send("#batch", file=salaries)
    assert "line 3, amount: 'x' is not a valid amount" in desk.text()
    assert " --" not in desk.text("#problem")
    salaries.write_text(f"phone,amount,reference\n{worker},1200,December\n0733999999,300,December\n")
    desk.send("#batch", file=salaries)
    assert re.search("Pending approval.*KES 1,200.00.*Naliaka.*payee not found", desk.see("business-batch"))
    assert desk.all('[value="approve"]') == []
    desk.follow("API keys")
    desk.send("#key", holder="Till program", **{"right-3": True})
    secret, key_id = desk.text(".secret"), re.search(r"The secret of key (\S+) is shown", desk.text())[1]
    desk.see("business-keys")

    desk.press("header button")
    desk.see("login")
    desk.send("#login", name="Rehema", password=PASSWORD)
    desk.see("login-second-step")
    desk.press("[data-passkey]")
    desk.follow("Pay-outs")
    desk.see("business-pay-outs")
    assert town.account(supplier).balance_minor == 0
    desk.press('[value="approve"]')
    desk.until(lambda: town.account(supplier).balance_minor == 500_000)
    desk.follow("Review the rows")
    assert town.account(worker).balance_minor == 0
    desk.press('[value="approve"]')
    desk.shows("Partly paid")
    assert town.account(worker).balance_minor == 120_000

    desk.follow("Search")
    for words in (receipt.lower(), f"0{customer[3:]}"):
        desk.search(words)
        desk.shows(f"07*****{customer[-3:]} {receipt} Refund", reloads=True)
    desk.see("business-search")
    desk.follow("Settlement")
    assert "No bank account is registered" in desk.text()

    def status_at_the_api():
        url = f"http://{town.layout.api_edge_address}/oauth/v1/generate?grant_type=client_credentials"
        return httpx.get(url, auth=(key_id, secret), verify=False).status_code

    operations = at_desk("operations")
    operations.get("/approvals")
    proposal = re.search(r'href="(/proposals/[^"]+)">API key: Till program,', operations.last.text)[1]
    assert status_at_the_api() != 200
    operations.approve(proposal)
    desk.until(lambda: status_at_the_api() == 200)

    town.kibubu("console", "remove", "rehema")
    desk.go("/business/today")
    assert desk.path == "/login"


def test_a_business_sees_nothing_of_another(town, at_desk):
    other = town.outlet("till", "Duka la Jirani")
    phone = town.customer("Mteja")
    receipt, business = town.pay(phone, other, 7_700, "PAY_TILL").receipt, at_desk("business")
    assert "Mteja" not in business.get("/business/today", account=town.account(f"till:{other}").account_number)
    assert business.last.status_code == 404
    assert "None of your payments has this receipt" in business.get("/business/refund", receipt=receipt)
    assert "None of your payments has this receipt" in business.post("/business/refund", receipt=receipt, amount="77")
    number = town.account(f"till:{other}").account_number
    for path in ("/business/statement", "/business/search", "/business/settle"):
        business.get(path, account=number, q=receipt)
        assert business.last.status_code == 404
    for words in (receipt, phone):
        assert "No completed payment of this account matches" in business.get("/business/search", q=words)
    assert "Sandbox" not in business.get("/business/keys")
    business.post("/business/keys/00000000-0000-4000-8000-000000000001", change="withdraw")
    assert business.last.status_code == 404


@pytest.mark.parametrize("role", EVERYBODY)
def test_each_role_has_its_own_pages_and_no_rubbish_breaks_them(town, at_desk, role):
    client, fields = at_desk(role), FIELDS.split()
    for page_route in (one for one in ROUTES if one.roles is not None and one.method != "*" and one.path != "/logout"):
        for word in ("7", "9" * 25, "\x00<é>\u202e'\"{0}%s", "00" * 16) if role in page_route.roles else ("7",):
            path, typed = re.sub(r"\{\w+\}", quote(word, safe=""), page_route.path), dict.fromkeys(fields, word)
            client.get(path, **typed) if page_route.method == "GET" else client.post(path, **typed)
            status = client.last.status_code
            assert status in ((200, 400, 404) if role in page_route.roles else (403,)), (
                page_route.path,
                word,
                client.last.text,
            )


def test_a_batch_that_awaits_approval_shows_its_payer_and_start(town, at_desk):
    person = next(key for key in all_keys(town.caller) if key.holder == "business")
    account = person.accounts[0]
    maker = Key(key_id="payroll-key", business=person.business, holder="Payroll", accounts=[account])
    maker.rights.append(RIGHT_PAY_OUT)
    put_key(town.caller, maker, secret := new_secret())
    row = {"payee": {"kind": "msisdn", "number": town.customer("Kibet")}, "amount_minor": 5_000, "currency": "KES"}
    order = {"submit_batch": {"rows": [row], "start_time_ns": time.time_ns() + 10 * 86_400 * 10**9}}
    request = SubmitOperationsRequest(
        submissions=[{"credential": {"secret": secret}, "idempotency_key": "1", "order": order}]
    )
    town.caller.leader(lambda channel: OperationsServiceStub(channel).SubmitOperations, request)
    assert re.search(rf"From {account.kind} {account.number} · Rows 1 · \S", at_desk("business").get("/business/pay"))


def test_the_statement_adds_up_to_the_balance_and_each_payment_can_be_found(town, at_desk):
    account = next(key for key in all_keys(town.caller) if key.holder == "business").accounts[0]
    business, phone = at_desk("business"), town.customer("Mlipaji")
    kind = "PAY_TILL" if account.kind == "till" else "PAY_BILL"
    receipt = town.pay(phone, account.number, 300_000, kind, reference="14235678901").receipt
    business.post("/business/pay", phone=phone, amount="1,000")
    business.confirm()
    wait_for(lambda: "Pay-out" in business.get("/business/statement"))
    for words in (receipt, phone, "14235678901"):
        wait_for(lambda words=words: receipt in business.get("/business/search", q=words))

    business.get("/business/statement", **{"as": "csv"})
    opening, *rows, closing = csv.DictReader(io.StringIO(business.last.content.decode("utf-8-sig")))
    moved = sum(Decimal(row["Amount"]) - Decimal(row["Fee"]) + Decimal(row["Commission"]) for row in rows)
    balance = Decimal(town.account(f"{account.kind}:{account.number}").balance_minor) / 100
    assert Decimal(opening["Balance"]) + moved == Decimal(closing["Balance"]) == balance
    assert [row["Reference"] for row in rows if row["Receipt"] == receipt] == ["14235678901"]
    for ending, start in (("xlsx", b"PK"), ("pdf", b"%PDF")):
        business.get("/business/statement", **{"as": ending})
        assert business.last.content.startswith(start)
