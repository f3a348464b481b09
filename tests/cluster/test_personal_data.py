"""On a real cluster, no file of a node or a backup has a customer's details, and an erasure survives a restore."""

from __future__ import annotations

import json
import re
import shutil
import uuid
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, NamedTuple

import httpx
import pytest
from kibubu.standing_orders.v1 import standing_orders_pb2 as orders
from kibubu.standing_orders.v1.standing_orders_pb2_grpc import StandingOrdersServiceStub

from cluster.operations import lifecycle
from cluster.setup import config_files, initial_data, sandbox
from cluster.setup.demo import CUSTOMERS_FILE, DEMO_PIN
from connectors.simulator.bank import HOLDER as AT_THE_BANK
from console.access.audit_log import AuditLog
from console.database.tables.care import account_notes
from console.records import Records
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import NODE_IDS, REVIEW, SMS, Layout, free_port_base
from kibubu_shared.admin.nodes.health import node_status
from tests.cluster.command import kibubu, result_of
from tests.cluster.phone import dial, wait_for
from tests.turns import on_turn

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(900)]


class Person(NamedTuple):
    phone: str
    name: str
    id_number: str
    born: str

    @property
    def details(self) -> set[str]:
        return {*self.name.split(), self.id_number, self.born}


BY_API = Person("254722900001", "Nyokabi Gathogo", "91827301", "1971-03-14")  # This one is erased.
ALONE = Person("254722900002", "Wafula Simiyu", "91827302", "1972-04-15")
AT_AGENT = Person("254722900003", "Chebet Kiprono", "91827303", "1973-05-16")
BY_COMMAND = Person("254722900004", "Mwanaisha Khamisi", "91827304", "1974-06-17")
IMPORTED = Person("254722900005", "Odhiambo Nyamwanga", "91827305", "1975-07-18")
PEOPLE = (BY_API, ALONE, AT_AGENT, BY_COMMAND, IMPORTED)
EVERYTHING = {AT_THE_BANK}.union(*(person.details for person in PEOPLE))
AGENT_PHONE, FRIEND, OWN_PIN = "254712000101", "254712000001", "7391"
TILL = [{"key": "accountid", "value": sandbox.TILL}]
CUSTOMER = [{"key": "msisdn", "value": BY_API.phone}]
KYC = {
    "subjectName": dict(zip(("firstName", "lastName"), BY_API.name.split(), strict=True)),
    "dateOfBirth": BY_API.born,
    "idDocument": [{"idType": "nationalidcard", "idNumber": BY_API.id_number}],
}


class Operator:
    """Uses a cluster through its commands, its phone menu and its API."""

    def __init__(self, layout: Layout, folder: Path) -> None:
        self.layout, self.folder = layout, folder
        self.api_paths: list[str] = []  # where the API shows what was created

    def run(self, *words: object, fails: bool = False) -> str:
        return kibubu(self.layout, *words, fails=fails)

    def json(self, *words: object) -> Any:
        result = result_of(self.layout, "--output", "json", *words)
        assert result.exit_code == 0, result.output
        return json.loads(result.stdout)

    def dial(self, phone: str, *inputs: str) -> str:
        session = uuid.uuid4().hex
        return [dial(self.layout, phone, "*".join(inputs[:count]), session) for count in range(len(inputs) + 1)][-1]

    def http(self, method: str, path: str, body: Any = None, **headers: str) -> httpx.Response:
        url, headers = f"http://{self.layout.api_edge_address}{path}", {"X-API-Key": sandbox.SECRET, **headers}
        return httpx.request(method, url, json=body, headers=headers, trust_env=False, timeout=60)

    def gsma(self, path: str, body: Any, ends: str = "completed") -> None:
        correlation = str(uuid.uuid4())
        accepted = self.http("POST", f"/v1.2/mm{path}", body, **{"X-CorrelationID": correlation})
        assert accepted.status_code == 202, accepted.text
        state = f"/v1.2/mm/requeststates/{accepted.json()['serverCorrelationId']}"
        wait_for(lambda: self.http("GET", state).json()["status"] == ends, 60)
        link = self.http("GET", f"/v1.2/mm/responses/{correlation}").json().get("link")
        self.api_paths += [state, *([f"/v1.2/mm{link}"] if link else [])]

    def pay(self, kind: str, payer: str, payee: str, amount: int, *more: str, pin: str = OWN_PIN) -> None:
        assert self.json("pay", kind, payer, payee, amount, *more, "--pin", pin, "--yes")

    def back_up(self, folder: Path) -> Path:
        """Take a backup that holds everything committed so far. A running node's backup ends at its last checkpoint."""
        with operator_caller(self.layout) as caller:
            committed = max(node_status(caller, address).commit_position for address in self.layout.api_addresses)

        def is_complete() -> bool:
            shutil.rmtree(folder, ignore_errors=True)
            return self.json("backup", folder)["position"] >= committed

        wait_for(is_complete, 60)
        return folder

    def table(self, text: str) -> Path:
        (path := self.folder / f"{uuid.uuid4().hex}.csv").write_text(text, encoding="utf-8")
        return path


@pytest.fixture
def operator(tmp_path: Path) -> Iterator[Operator]:
    layout = Layout(home=tmp_path / "home", port_base=free_port_base())
    try:
        yield Operator(layout, tmp_path)
    finally:
        lifecycle.down(layout, lambda _: None)


def register_by_every_entry_point(operator: Operator) -> None:
    def typed(person: Person) -> tuple[str, ...]:
        return person.name, "1", person.id_number, "".join(reversed(person.born.split("-")))

    def by_api(kyc: dict[str, Any], ends: str) -> None:
        holder = {"accountRelationship": "accountholder", "identityKyc": kyc}
        operator.gsma("/accounts/individual", {"accountIdentifiers": CUSTOMER, "identity": [holder]}, ends)

    by_api(KYC | {"dateOfBirth": "2025-01-01"}, "failed")
    by_api(KYC, "completed")
    assert "Registered" in operator.dial(AGENT_PHONE, "8", "4", AT_AGENT.phone, *typed(AT_AGENT), DEMO_PIN)
    for person in (BY_API, AT_AGENT):
        assert "account is open" in operator.dial(person.phone, person.id_number, OWN_PIN, OWN_PIN)
    assert "account is open" in operator.dial(ALONE.phone, "94", *typed(ALONE), "1", OWN_PIN, OWN_PIN)
    operator.run("account", "register", BY_COMMAND.phone, BY_COMMAND.name, "--tier", 1)
    operator.run("account", "import", operator.table(f"phone,name,tier\n{IMPORTED.phone},{IMPORTED.name},1\n"), "--yes")
    for person in (BY_COMMAND, IMPORTED):
        operator.run("account", "record-id", person.phone, "--born", person.born, "--number", person.id_number)
    note = [{"op": "replace", "path": "/accountSubStatus", "value": f"{BY_API.name} called"}]
    assert operator.http("PATCH", f"/v1.2/mm/accounts/msisdn/{BY_API.phone}", note).status_code == 202


def pay_in_every_way(operator: Operator) -> None:
    phone, money, nowhere = BY_API.phone, {"amount": "100.00", "currency": "KES"}, "http://127.0.0.1:9/paid"
    urls = {"ShortCode": sandbox.PAYBILL, "ResponseType": "Completed", "ConfirmationURL": nowhere, "ValidationURL": ""}
    assert operator.http("POST", "/mpesa/c2b/v2/registerurl", urls).is_success
    operator.pay("cash-in", AGENT_PHONE, phone, 3_000, pin=DEMO_PIN)
    operator.pay("send", phone, FRIEND, 100)
    operator.pay("send", FRIEND, phone, 110, pin=DEMO_PIN)
    operator.pay("till", phone, sandbox.TILL, 120)
    operator.pay("bill", phone, sandbox.PAYBILL, 130, "--reference", "A-17")
    operator.pay("cash-out", phone, "20001", 140)
    operator.pay("bank", phone, "0100000555", 150, "--institution", "bank")
    sent = httpx.post(f"http://{operator.layout.simulator_address}/bank/send", data={"to": phone, "amount": 160})
    assert sent.json()["status"] == "ACCC"
    payout = money | {"debitParty": TILL, "creditParty": CUSTOMER}
    operator.gsma("/transactions/type/disbursement", payout | {"recipientKyc": KYC})
    collection = money | {"debitParty": CUSTOMER, "creditParty": TILL, "senderKyc": KYC}
    operator.gsma("/transactions/type/merchantpay", collection, "pending")
    operator.gsma(f"/accounts/msisdn/{phone}/debitmandates", {"startDate": "2020-01-01"}, "pending")
    rows = [payout | {"type": "disbursement", "amount": "170.00"}]
    operator.gsma("/batchtransactions", {"transactions": rows}, "pending")
    wait_for(lambda: operator.json("api", "approval", "list", sandbox.BUSINESS)["operations"], 60)
    (batch,) = operator.json("api", "approval", "list", sandbox.BUSINESS)["operations"]
    operator.run("api", "approval", "approve", batch["operation_id"], "--as", "baraka", "--yes")
    operator.api_paths.append(f"/v1.2/mm/batchtransactions/{uuid.UUID(batch['operation_id'])}/completions")
    push = {"BusinessShortCode": sandbox.PAYBILL, "Amount": 180, "PhoneNumber": phone, "AccountReference": "A-18"}
    once = {"Idempotency-Key": "A-18"}
    assert operator.http("POST", "/mpesa/stkpush/v1/processrequest", push | {"CallBackURL": nowhere}, **once).is_success
    transfer = {"amount": "190", "currency": "KES", "payee": {"partyIdType": "MSISDN", "partyId": phone}}
    reference = {"X-Reference-Id": str(uuid.uuid4()), "X-Target-Environment": "sandbox"}
    assert operator.http("POST", "/disbursement/v1_0/transfer", transfer, **reference).is_success
    operator.api_paths.append(f"/disbursement/v1_0/transfer/{reference['X-Reference-Id']}")
    salaries = operator.table("phone,amount\n" + "".join(f"{person.phone},200\n" for person in PEOPLE))
    operator.run("bulk", "submit", salaries, "--from", f"till:{sandbox.TILL}", "--id", "salaries")
    operator.run("bulk", "approve", "salaries", "--as", "baraka", "--run", "--yes")
    with operator_caller(operator.layout) as caller:
        for payer, payee, pin in ((FRIEND, phone, DEMO_PIN), (phone, FRIEND, OWN_PIN)):
            terms = orders.Terms(
                kind=1, payee=payee, amount_minor=5_000, currency="KES", every_months=1, day_of_month=1
            )
            quote = orders.QuoteStandingOrderRequest(msisdn=payer, terms=terms)
            digest = caller.leader(lambda c: StandingOrdersServiceStub(c).QuoteStandingOrder, quote).order.quote_digest
            new = orders.CreateStandingOrderRequest(
                request_id=new_id(), msisdn=payer, terms=terms, pin=pin, quote_digest=digest
            )
            assert caller.leader(lambda c: StandingOrdersServiceStub(c).CreateStandingOrder, new).status_name == "ok"
    wait_for(lambda: not operator.json("account", "show", phone)["debits_pending_minor"], 120)
    wait_for(lambda: operator.json("api", "callback", "list", sandbox.BUSINESS)["deliveries"], 60)


def found_in(folders: Iterable[Path], wanted: set[str] = EVERYTHING) -> set[str]:
    """Return the texts that occur in any file, in any case. Running processes may delete files meanwhile."""
    found = set()
    for file in (file for folder in folders for file in folder.rglob("*") if file.is_file()):
        with suppress(FileNotFoundError):
            content = file.read_bytes().rstrip(b"\0").lower()  # Journal files are mostly unused.
            found |= {text for text in wanted if text.lower().encode() in content}
    return found


def shown_by_interfaces(operator: Operator, account: str) -> set[str]:
    """Return the erased person's details that a command or the API shows."""
    commands = (
        ("account", "show", account), ("account", "registration", account), ("customer", "export", account),
        ("statement", account, "--for-customer"), ("statement", FRIEND, "--for-customer"), ("statement", FRIEND),
        ("feed", "--from", 1, "--names"), ("audit",), ("bulk", "show", "salaries", "--rows", 10),
        ("proposal", "list", "--decided"), ("document", "list", "customer"),
        ("document", "show", "customer_registration", f"KES/{BY_API.phone}", "--version", 1),
        ("api", "callback", "list", sandbox.BUSINESS), ("api", "consent", "list", sandbox.BUSINESS),
        ("api", "callback", "show", sandbox.BUSINESS, 1),
    )  # fmt: skip
    results = [result_of(operator.layout, "--output", "json", *words) for words in commands]
    assert not [one.output for one in results if one.exit_code == 2 or "crashed" in one.output]
    entries = f"/v1.2/mm/accounts/accountid/{sandbox.TILL}/statemententries"
    responses = [operator.http("GET", path) for path in (*operator.api_paths, entries)]
    assert not [one.text for one in responses if one.is_server_error]
    shown = "".join([*(one.output for one in results), *(one.text for one in responses), operator.dial(FRIEND, "1")])
    return {text for text in (*BY_API.details, AT_THE_BANK) if text in shown}


def note_in_console(layout: Layout, account: int) -> None:
    with closing(Records(layout.data_dir(REVIEW))) as records, records.transaction() as db:
        note = {"request_id": new_id(), "account": account, "account_name": BY_API.name, "text": "Lost her ID card"}
        db.execute(account_notes.insert(), note | {"status": "note", "author": "neema", "time_ns": 1})
        AuditLog(records, lambda: 1).add("neema", "care", "looked", f"/accounts/{account}", BY_API.name)


def check_export(operator: Operator) -> None:
    def exported() -> Any:
        return operator.json("customer", "export", "--id-number", BY_API.id_number)

    wait_for(lambda: exported()["accounts"][0]["sms_messages"], 120)
    (account,) = exported()["accounts"]
    assert account["registrations"][0]["identity"]["birth_date"] == BY_API.born
    assert [one["text"] for one in account["notes"]] == ["Lost her ID card"]
    assert (len(account["standing_orders"]), len(account["consents"])) == (1, 1)
    assert {"send_money", "pay_till", "cash_in", "send_to_bank"} <= {one["kind"] for one in account["statement"]}
    operator.run("customer", "export", BY_API.phone, "--file", file := operator.folder / "export.txt")
    text = file.read_text(encoding="utf-8")
    assert all(line in text for line in (f"ID number: {BY_API.id_number}", "In: KES 3,000.00", "Lost her ID card"))
    assert not re.search(f"neema|{OWN_PIN}\\b|{ALONE.name}", text)
    assert "ExportCustomer" in operator.run("--output", "json", "audit")


def close_and_erase(operator: Operator, account: str) -> None:
    assert "is still open, with a balance of" in operator.run("customer", "erase", BY_API.phone, fails=True)
    balance = operator.json("account", "show", account)["balance_minor"] / 100
    operator.run("transfer", account, FRIEND, f"{balance:.2f}", "--reason", "closing", "--yes")
    operator.run("account", "close", account, "--yes")
    assert re.search(r"retained until \d{4}-\d\d-\d\d", operator.run("customer", "erase", BY_API.phone, fails=True))
    settings = operator.folder / "customers.toml"
    settings.write_text(CUSTOMERS_FILE.read_text().replace("retention_years = 7", "retention_years = 0"))
    operator.run("document", "put", "customers", settings, "--yes")
    hold = ("customer", "legal-hold", BY_API.phone, "--reference", "HC 12")
    assert operator.json(*hold)["references"] == ["HC 12"]
    assert "under legal hold" in operator.run("customer", "erase", BY_API.phone, fails=True)
    operator.run("proposal", "approve", operator.json(*hold, "--release")["proposal_id"], "--as", "baraka", "--yes")
    proposal_id = operator.json("customer", "erase", BY_API.phone)["proposal_id"]
    assert "another person" in operator.run("proposal", "approve", proposal_id, "--yes", fails=True)
    operator.run("proposal", "approve", proposal_id, "--as", "baraka", "--yes")


def wait_for_rotation(layout: Layout, key: str) -> None:
    wait_for(lambda: f"finished {key}" in result_of(layout, "document", "show", "encryption", "rotation").output, 120)


def test_details_are_in_no_file_and_an_erasure_survives_a_restore(operator: Operator) -> None:
    layout, backups = operator.layout, operator.folder / "backups"
    nodes, readers = [*map(layout.data_dir, NODE_IDS)], [layout.data_dir(REVIEW), layout.data_dir(SMS)]
    operator.run("up", "--no-prometheus")
    register_by_every_entry_point(operator)
    pay_in_every_way(operator)
    number = operator.json("account", "show", BY_API.phone)["account_number"]
    note_in_console(layout, number)
    check_export(operator)
    assert shown_by_interfaces(operator, f"#{number}") == {*BY_API.details, AT_THE_BANK}
    assert found_in(readers, BY_API.details) == set(BY_API.name.split())
    operator.back_up(backups / "before-archiving")
    assert found_in([*nodes, backups, layout.log_file(NODE_IDS[0]).parent]) == set()
    operator.run("archive", "move", "--all", "--yes")
    operator.back_up(backups / "after-archiving")
    assert found_in([*nodes, backups]) == set()
    close_and_erase(operator, f"#{number}")
    for is_restored in (False, True):
        if is_restored:
            operator.run("down")
            key = operator.json("host", "rotate-master-key", "--yes")["master_key"]
            operator.run("restore", backups / "after-archiving", "--yes")
            operator.run("up", "--no-prometheus")
            wait_for_rotation(layout, key)
        wait_for(lambda: not found_in(readers, BY_API.details), 120)
        assert shown_by_interfaces(operator, f"#{number}") == set()
        assert "no customer" in operator.run("customer", "export", "--id-number", BY_API.id_number, fails=True)
        assert ALONE.id_number in operator.run("account", "registration", ALONE.phone)
        operator.run("verify")
        operator.run("console", "verify-audit-log")
    assert found_in([layout.home, backups], BY_API.details) == set()


@on_turn(1)
def test_the_search_finds_the_details_without_a_master_key(operator: Operator, monkeypatch: pytest.MonkeyPatch) -> None:
    with_key = config_files.node_config
    monkeypatch.setattr(config_files, "node_config", lambda *given: re.sub("master_key_file.*", "", with_key(*given)))
    monkeypatch.setattr(initial_data, "ENCRYPTION_WAIT_S", 0)
    operator.run("up", "--no-prometheus")
    register_by_every_entry_point(operator)
    pay_in_every_way(operator)
    backup = operator.back_up(operator.folder / "backup")
    assert found_in([backup]) == found_in([operator.layout.data_dir(NODE_IDS[0])]) == EVERYTHING
    assert "until the cluster encrypts" in operator.run("customer", "erase", BY_API.phone, fails=True)
