"""Creates the sandbox of the HTTP APIs: a business with its API keys, and phones that answer automatically.

Only a demo ledger gets it. All IDs are fixed, so seeding twice changes nothing.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from itertools import permutations

from kibubu.business.v1 import keys_pb2, operations_pb2
from kibubu.business.v1.accounts_pb2 import PresentBill
from kibubu.business.v1.common_pb2 import Credential, Party
from kibubu.config.v1 import config_pb2, config_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2

from cluster.output import name_in
from cluster.setup.demo import DEMO_PIN, local_account, local_minor, local_phone
from cluster.setup.initial_data import FirstAccount, SeedError, create_accounts, handles_of, look_up
from kibubu_client.currencies import CURRENCIES
from kibubu_client.operator import current_operator
from kibubu_client.records import pack_transfer, replies_from_bytes
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.ids import fixed_id
from kibubu_shared.admin.progress import Say
from kibubu_shared.admin.vocabulary import CODE_OPERATOR, SANDBOX_BUSINESS, SANDBOX_FUNDS, STATUS_OK, AccountKind
from node.ledger.statuses import Status

BUSINESS = SANDBOX_BUSINESS
OPENING_MINOR = 100_000_000_000  # Enough for 4,000 payments of the tariff's largest amount.
# Client libraries for MTN's API accept only a version 4 UUID as the ID.
KEY_ID, SECRET = "00000000-0000-4000-8000-000000000001", "kibubu-sandbox-secret"
APPROVER_KEY_ID, APPROVER_SECRET = "00000000-0000-4000-8000-000000000002", "kibubu-sandbox-approver"
REQUESTS_PER_S_MAX = 5_000  # test suites run in parallel, and expect no 429
PAYBILL, TILL, AGENT = "174379", "600000", "60001"
PAYS, WRONG_PIN, CANCELS, NO_ANSWER, TOO_LITTLE_MONEY = (f"25470000000{last}" for last in range(1, 6))
PHONES = {
    PAYS: "pays",
    WRONG_PIN: "wrong_pin",
    CANCELS: "cancels",
    NO_ANSWER: "no_answer",
    TOO_LITTLE_MONEY: "too_little_money",
    "254708374149": "pays",  # the number in Daraja's examples
}
ROUNDS = 6  # With three accounts, each gets 24 lines.
BILL_MINOR = 10_000_000


def _customer(msisdn: str, behaviour: str) -> FirstAccount:
    name, opening_minor = behaviour.replace("_", " ").title(), 0 if behaviour == "too_little_money" else OPENING_MINOR
    return FirstAccount(
        f"Sandbox {name}", "msisdn", msisdn, AccountKind.CUSTOMER, pin=DEMO_PIN, opening_minor=opening_minor
    )


def _business(name: str, kind: AccountKind, number: str, phone: str) -> FirstAccount:
    return FirstAccount(name, kind.name.lower(), number, kind, pin=DEMO_PIN, opening_minor=OPENING_MINOR, phone=phone)


# The examples of GSMA's client libraries read these accounts, a page of their statements, and this bill.
EXAMPLE_ACCOUNTS = (
    replace(_business("Sandbox Water", AccountKind.PAYBILL, "1", "254700000104"), wallet_id="1"),
    _business("Sandbox Bakery", AccountKind.TILL, "2000", "254700000105"),
    _business("Sandbox Mill", AccountKind.TILL, "2999", "254700000106"),
)
EXAMPLE_BILL = "REF-000001"
BUSINESS_ACCOUNTS = (
    _business("Sandbox Shop", AccountKind.PAYBILL, PAYBILL, "254700000101"),
    _business("Sandbox Kiosk", AccountKind.TILL, TILL, "254700000102"),
    _business("Sandbox Agent", AccountKind.AGENT, AGENT, "254700000103"),
    *EXAMPLE_ACCOUNTS,
)
ACCOUNTS = (*BUSINESS_ACCOUNTS, *(_customer(*phone) for phone in PHONES.items()))
# The test money is not issued e-money, so that its billions stay out of the demo's float and trust account.
FUNDS = FirstAccount("Sandbox test money", "system", f"KES/{SANDBOX_FUNDS}", AccountKind.OTHER, flags=0)
KEYS = (
    (KEY_ID, SECRET, "developer", keys_pb2.Right.values()[1:]),
    (APPROVER_KEY_ID, APPROVER_SECRET, "approver", [keys_pb2.RIGHT_READ, keys_pb2.RIGHT_APPROVE]),
)


def seed(caller: Caller, say: Say) -> None:
    """Create the sandbox.

    A key that an operator has changed or revoked is left alone. Raises SeedError or KibubuError.
    """
    missing = [key for key in KEYS if not ask_leader(caller, keys_pb2.GetKeyRequest(key_id=key[0])).HasField("key")]
    if missing:
        _check_room(caller)
        numbers = _create_accounts(caller)
        trade(caller, [numbers[account.value] for account in EXAMPLE_ACCOUNTS])
    rules = _document(caller, "fraud_rules")
    if not rules.found or (missing and b"lists" not in rules.document.body):
        _put_fraud_rules(caller, rules.document)
    elif local_phone(PAYS).encode() not in rules.document.body:
        say("sandbox: your fraud_rules do not list its phones as allowed, so its payments may be held")
    for key in missing:
        _put_key(caller, *key)
    if missing:
        present_bill(caller, SECRET, EXAMPLE_ACCOUNTS[0].value, local_phone(PAYS), EXAMPLE_BILL)


def _create_accounts(caller: Caller) -> dict[str, int]:
    source, *accounts = map(local_account, (FUNDS, *ACCOUNTS))
    funds, shop = look_up(caller, [(one.key, one.value) for one in (source, accounts[0])])
    if shop.account_number and not funds.account_number:  # An earlier release began, with issued e-money.
        return create_accounts(caller, accounts)
    return create_accounts(caller, [*accounts, source], source=source.value)


def fraud_rules() -> bytes:
    """Return rules that allow the sandbox's phones, because test traffic looks like fraud. It is still scored."""
    entries = "".join(
        f'    {{msisdn = "{account.phone or account.value}", verdict = "allow", until = 2100-01-01}},\n'
        for account in map(local_account, ACCOUNTS)
        if account.phone or account.key == "msisdn"
    )
    return f"# The sandbox of the HTTP APIs.\nlists = [\n{entries}]\n".encode()


def _check_room(caller: Caller) -> None:
    """Raise SeedError if a sandbox number belongs to another account, or if maker-checker is configured.

    The sandbox's key is public, so it must never give access to somebody else's account in an older ledger.
    """
    handles = [(key, value, one.name) for one in map(local_account, ACCOUNTS) for key, value in handles_of(one)]
    for (key, value, name), found in zip(handles, look_up(caller, [one[:2] for one in handles]), strict=True):
        if found.account_number and found.name != name:
            raise SeedError(f"{key} {value} belongs to somebody else")
    if _document(caller, "two_persons").document.body.strip():
        raise SeedError("its money and its keys would need a second approver")


def _document(caller: Caller, kind: str) -> config_pb2.GetDocumentResponse:
    request = config_pb2.GetDocumentRequest(kind=kind, key="all")
    return caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).GetDocument, request)


def _put_fraud_rules(caller: Caller, before: config_pb2.Document) -> None:
    request = config_pb2.PutDocumentRequest(
        request_id=fixed_id("sandbox rules"), kind="fraud_rules", body=fraud_rules() + before.body, author="demo",
        replaces_version=before.version,
    )  # fmt: skip
    ask_leader(caller, request)


def _put_key(caller: Caller, key_id: str, secret: str, holder: str, rights: list[keys_pb2.Right.ValueType]) -> None:
    currency = current_operator().currency
    accounts = [keys_pb2.KeyAccount(kind=one.key, number=one.value, currency=currency) for one in BUSINESS_ACCOUNTS]
    key = keys_pb2.Key(key_id=key_id, business=BUSINESS, holder=holder, accounts=accounts, rights=rights)
    key.requests_per_s_max, key.repeats = REQUESTS_PER_S_MAX, keys_pb2.REPEATS_RETRY
    ask_leader(caller, keys_pb2.PutKeyRequest(key=key, secret=secret))


def trade(caller: Caller, accounts: Sequence[int]) -> None:
    """Give the statements some lines to read before anybody has paid. Raises SeedError.

    Every account pays every other the same amounts, which leaves the balances unchanged.
    """
    transfers = [
        pack_transfer(
            int.from_bytes(fixed_id(f"sandbox trade {number} {payer} {payee}"), "big"),
            payer,
            payee,
            local_minor(number * 10_000),
            ledger=CURRENCIES[current_operator().currency].number,
            code=CODE_OPERATOR,
            narrative=f"invoice {number}".encode(),
        )
        for number in range(1, ROUNDS + 1)
        for payer, payee in permutations(accounts, 2)
    ]
    # Packed transfers do not count as manual debits, so they send no SMS.
    answer = ask_leader(caller, ledger_pb2.CreateTransfersPackedRequest(transfers=b"".join(transfers)))
    for status in replies_from_bytes(answer.replies)["status"].tolist():
        if status != STATUS_OK:
            raise SeedError(f"its history: {name_in(Status, status)}")


def present_bill(caller: Caller, secret: str, paybill: str, msisdn: str, reference: str) -> None:
    """Present an example bill to a customer. Raises SeedError."""
    bill = PresentBill(
        biller=Party(kind="paybill", number=paybill),
        customer=Party(kind="msisdn", number=msisdn),
        reference=reference,
        amount_minor=local_minor(BILL_MINOR),
        currency=current_operator().currency,
        description="Water",
    )
    request = operations_pb2.SubmitOperationsRequest()
    request.submissions.add(
        credential=Credential(secret=secret), idempotency_key=reference, order=operations_pb2.Order(present_bill=bill)
    )
    (answer,) = ask_leader(caller, request).answers
    if answer.operation.state != operations_pb2.STATE_COMPLETED:
        raise SeedError(f"its bill: {answer.refusal.sentence or answer.operation.refusal.sentence}")
