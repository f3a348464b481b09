"""Makes the same payment through each entry point, as its real users would.

Each function returns what the payer or the calling program was told, once the payment is over or can go no further."""

from __future__ import annotations

import re
import time
import uuid
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from kibubu.business.v1 import operations_pb2 as operations
from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.operations_pb2_grpc import OperationsServiceStub
from kibubu.payments.v1 import payments_pb2 as payments
from kibubu.payments.v1.payments_pb2_grpc import PaymentsServiceStub, PayRequestsServiceStub

from cluster.operations import credentials
from cluster.setup.demo import DEMO_PIN
from tests.cluster.phone import dial, wait_for
from tests.console.client import Client
from tests.guards.scene import Scene

REFERENCE = "METER-4711"
_GSMA = "/v1.2/mm"


@dataclass(frozen=True)
class Attempt:
    shillings: int
    id: uuid.UUID = field(default_factory=uuid.uuid4)
    is_authorised: bool = True  # False: with a wrong PIN, or by a key or person without the right
    has_second_person: bool = True  # False: whoever ordered the payment also approves it
    confirms_repeat: bool = True  # if the entry point asks, so that a repeat guard cannot stand in for another guard
    rows: int = 1  # equal rows of a batch

    @property
    def pin(self) -> str:
        return DEMO_PIN if self.is_authorised else "1357"


# --- with a PIN -----------------------------------------------------------------------------------------------------


def _on_phone(scene: Scene, phone: str, attempt: Attempt, *inputs: object) -> str:
    """Returns the screen before the PIN. A second call for one attempt is a gateway's retry of the last step."""
    typed, screen, session = [*map(str, inputs)], "", attempt.id.hex
    if session not in scene.last_steps:
        for count in range(len(typed) + 1):
            screen = dial(scene.layout, phone, "*".join(typed[:count]), session)
        if "Pay again?" in screen and attempt.confirms_repeat:
            typed.append("1")
            screen = dial(scene.layout, phone, "*".join(typed), session)
        if "Enter PIN" not in screen:
            return screen
        scene.last_steps[session] = "*".join([*typed, attempt.pin])
    dial(scene.layout, phone, scene.last_steps[session], session)
    return screen


def ussd_bill(scene: Scene, attempt: Attempt) -> str:
    return _on_phone(scene, scene.phone, attempt, 3, scene.paybill, REFERENCE, attempt.shillings)


def ussd_payout(scene: Scene, attempt: Attempt) -> str:
    return _on_phone(scene, scene.business_phone, attempt, 11, 1, scene.phone, attempt.shillings)


def _make_payment(scene: Scene, attempt: Attempt, **fields: Any) -> str:
    payment = payments.Payment(
        payment_id=attempt.id.bytes, amount_minor=attempt.shillings * 100, currency="KES", **fields
    )
    request = payments.MakePaymentRequest(payment=payment, pin=attempt.pin)
    return str(scene.caller.leader(lambda channel: PaymentsServiceStub(channel).MakePayment, request))


def grpc_bill(scene: Scene, attempt: Attempt) -> str:
    return _make_payment(
        scene, attempt, kind=payments.PAYMENT_KIND_PAY_BILL, payer_msisdn=scene.phone, payee=scene.paybill,
        reference=REFERENCE, refuse_repeat=not attempt.confirms_repeat,
    )  # fmt: skip


def grpc_payout(scene: Scene, attempt: Attempt) -> str:
    kind = payments.PAYMENT_KIND_MERCHANT_PAYOUT
    return _make_payment(scene, attempt, kind=kind, payer=scene.paybill, payee=scene.phone)


def _kibubu_pay(scene: Scene, attempt: Attempt, *words: str) -> str:
    return scene.output_of("pay", *words, attempt.shillings, "--pin", attempt.pin, "--id", attempt.id.hex, "--yes")


def cli_bill(scene: Scene, attempt: Attempt) -> str:
    return _kibubu_pay(scene, attempt, "bill", "--reference", REFERENCE, scene.phone, scene.paybill)


def cli_request(scene: Scene, attempt: Attempt) -> str:
    """The business asks by gRPC, and the customer approves with the command."""
    request = payments.RequestPaymentRequest(
        pay_request_id=attempt.id.bytes, merchant=scene.paybill, payer_msisdn=scene.phone,
        amount_minor=attempt.shillings * 100, currency="KES", reference=REFERENCE,
    )  # fmt: skip
    scene.caller.leader(lambda channel: PayRequestsServiceStub(channel).RequestPayment, request)
    return scene.output_of("pay", "request", scene.phone, "--original", attempt.id.hex, "--pin", attempt.pin, "--yes")


def cli_payout(scene: Scene, attempt: Attempt) -> str:
    return _kibubu_pay(scene, attempt, "payout", scene.business, scene.phone)


# --- with an API key ------------------------------------------------------------------------------------------------


def _http(scene: Scene, key: Credential, method: str, path: str, body: object, headers: dict[str, str]) -> str:
    return scene.cluster.api.request(method, path, json=body, headers=headers, auth=(key.key_id, key.secret)).text


def _gsma(scene: Scene, attempt: Attempt, key: Credential, path: str, body: object, method: str = "POST") -> str:
    return _http(scene, key, method, _GSMA + path, body, {"X-CorrelationID": str(attempt.id)})


def _daraja(scene: Scene, attempt: Attempt, key: Credential, path: str, **fields: object) -> str:
    body = {"Amount": attempt.shillings, **fields}
    return _http(scene, key, "POST", f"/mpesa/{path}", body, {"Idempotency-Key": attempt.id.hex})


def _mtn(scene: Scene, attempt: Attempt, key: Credential, path: str, role: str) -> str:
    party = {"partyIdType": "MSISDN", "partyId": scene.phone}
    body = {"amount": str(attempt.shillings), "currency": "KES", "externalId": REFERENCE, role: party}
    return _http(scene, key, "POST", path, body, {"X-Reference-Id": str(attempt.id)})


def _transaction(attempt: Attempt, debit: tuple[str, str], credit: tuple[str, str]) -> dict[str, object]:
    return {
        "amount": str(attempt.shillings), "currency": "KES", "requestingOrganisationTransactionReference": REFERENCE,
        "debitParty": [{"key": debit[0], "value": debit[1]}], "creditParty": [{"key": credit[0], "value": credit[1]}],
    }  # fmt: skip


def _key_for(scene: Scene, attempt: Attempt) -> Credential:
    return scene.maker if attempt.is_authorised else scene.reader


def _operations(scene: Scene) -> list[operations.Operation]:
    """Returns the business's operations, newest first, once none of them can go on without a person."""
    request, found = operations.ListOperationsRequest(credential=scene.checker), list[operations.Operation]()

    def are_at_rest() -> bool:
        found[:] = scene.caller.leader(
            lambda channel: OperationsServiceStub(channel).ListOperations, request
        ).operations
        waits = (operations.WAIT_CUSTOMER, operations.WAIT_APPROVAL)
        return all(one.state != operations.STATE_PENDING or one.wait in waits for one in found)

    wait_for(are_at_rest)
    return found


def _ending(scene: Scene, answer: str, approve: Callable[[bytes], object]) -> str:
    for operation in _operations(scene):
        if operation.wait == operations.WAIT_APPROVAL:
            approve(operation.operation_id)
    return f"{answer}\n{[str(one.refusal) for one in _operations(scene)]}"


def _approved_by_key(scene: Scene, attempt: Attempt, answer: str) -> str:
    key = scene.checker if attempt.has_second_person else scene.maker

    def approve(operation_id: bytes) -> None:
        _http(scene, key, "POST", f"/kibubu/v1/operations/{uuid.UUID(bytes=operation_id)}/approve", {}, {})

    return _ending(scene, answer, approve)


def _approved_on_phone(scene: Scene, attempt: Attempt) -> str:
    """Each prompt gets a session of its own, so a second prompt for one attempt would be paid a second time."""
    screens = ""
    request = payments.ListWaitingRequest(msisdn=scene.phone, currency="KES")
    for one in scene.caller.leader(lambda channel: PayRequestsServiceStub(channel).ListWaiting, request).requests:
        screens += _on_phone(scene, scene.phone, replace(attempt, id=uuid.uuid4()), 9, 3, one.number)
    return screens


def gsma_request(scene: Scene, attempt: Attempt) -> str:
    body = _transaction(attempt, ("msisdn", f"+{scene.phone}"), ("accountid", scene.paybill))
    _gsma(scene, attempt, scene.maker, "/transactions/type/billpay", body)
    return _approved_on_phone(scene, attempt)


def daraja_push(scene: Scene, attempt: Attempt) -> str:
    _daraja(
        scene, attempt, scene.maker, "stkpush/v1/processrequest", BusinessShortCode=scene.paybill,
        PhoneNumber=scene.phone, AccountReference=REFERENCE, CallBackURL=_callback_url(scene),
    )  # fmt: skip
    return _approved_on_phone(scene, attempt)


def mtn_request(scene: Scene, attempt: Attempt) -> str:
    _mtn(scene, attempt, scene.maker, "/collection/v1_0/requesttopay", "payer")
    return _approved_on_phone(scene, attempt)


def _callback_url(scene: Scene) -> str:
    """Daraja requires one. This is a page of the cluster's own API edge, which changes nothing."""
    return f"http://{scene.layout.api_edge_address}/livez"


def gsma_mandate(scene: Scene, attempt: Attempt) -> str:
    """The first attempt of a scene has the customer allow the mandate."""
    if not (mandates := [one for one in _operations(scene) if one.HasField("consent")]):
        path = f"/accounts/msisdn/+{scene.phone}/debitmandates"
        _gsma(scene, Attempt(0), scene.maker, path, {"startDate": "2020-01-01"})
        mandates = _operations(scene)
        _on_phone(scene, scene.phone, Attempt(0), 9, 11, 1, 101)  # My account, Permissions, Allow, its number
        wait_for(lambda: _operations(scene)[0].state == operations.STATE_COMPLETED)
    debit = "mandatereference", str(uuid.UUID(bytes=mandates[0].operation_id))
    body = _transaction(attempt, debit, ("accountid", scene.paybill))
    return _approved_by_key(
        scene, attempt, _gsma(scene, attempt, _key_for(scene, attempt), "/transactions/type/billpay", body)
    )


def _disbursement(scene: Scene, attempt: Attempt) -> dict[str, object]:
    return _transaction(attempt, ("accountid", scene.paybill), ("msisdn", f"+{scene.phone}")) | {"type": "disbursement"}


def gsma_payout(scene: Scene, attempt: Attempt) -> str:
    answer = _gsma(scene, attempt, _key_for(scene, attempt), "/transactions", _disbursement(scene, attempt))
    return _approved_by_key(scene, attempt, answer)


def gsma_batch(scene: Scene, attempt: Attempt) -> str:
    body = {"transactions": [_disbursement(scene, attempt)] * attempt.rows}
    return _approved_by_key(scene, attempt, _gsma(scene, attempt, _key_for(scene, attempt), "/batchtransactions", body))


def daraja_payout(scene: Scene, attempt: Attempt) -> str:
    answer = _daraja(
        scene, attempt, _key_for(scene, attempt), "b2c/v1/paymentrequest", CommandID="BusinessPayment",
        PartyA=scene.paybill, PartyB=scene.phone, ResultURL=_callback_url(scene), QueueTimeOutURL=_callback_url(scene),
    )  # fmt: skip
    return _approved_by_key(scene, attempt, answer)


def mtn_payout(scene: Scene, attempt: Attempt) -> str:
    answer = _mtn(scene, attempt, _key_for(scene, attempt), "/disbursement/v1_0/transfer", "payee")
    return _approved_by_key(scene, attempt, answer)


# --- in the console, and with an operator's certificate -------------------------------------------------------------


def console_payout(scene: Scene, attempt: Attempt) -> str:
    maker = (
        scene.employee("maker", *credentials.KEY_RIGHTS) if attempt.is_authorised else scene.employee("reader", "read")
    )
    maker.get("/business/pay")
    told = maker.post("/business/pay", id=attempt.id.hex, phone=scene.phone, amount=attempt.shillings)
    if "Confirm this pay-out?" in told:
        told = maker.confirm()

    def approve(operation_id: bytes) -> None:
        checker = scene.employee("checker", *credentials.KEY_RIGHTS) if attempt.has_second_person else maker
        checker.post(f"/business/pay/{operation_id.hex()}", decision="approve")

    return _ending(scene, told, approve)


def _salaries(scene: Scene, attempt: Attempt) -> Path:
    """Equal rows spell the phone number differently."""
    file, phones = scene.folder / "salaries.csv", (scene.phone, f"0{scene.phone[3:]}")[: attempt.rows]
    rows = "".join(f"{phone},{attempt.shillings},{REFERENCE}\n" for phone in phones)
    file.write_text(f"phone,amount,reference\n{rows}", encoding="utf-8")
    return file


def cli_bulk(scene: Scene, attempt: Attempt) -> str:
    batch, checker = attempt.id.hex[:20], "baraka" if attempt.has_second_person else "amina"
    told = scene.output_of(
        "bulk", "submit", _salaries(scene, attempt), "--from", scene.business, "--id", batch, "--as", "amina"
    )
    repeats = "--pay-again" if attempt.confirms_repeat else "--refuse-repeats"
    return told + scene.output_of("bulk", "approve", batch, "--as", checker, repeats, "--yes")


def _when_done(client: Client) -> str:
    """Reloads the page until its work in the background is over."""
    told = client.get(client.last.url.path)
    while 'id="working"' in client.last.text:
        time.sleep(0.02)
        told = client.get(client.last.url.path)
    return str(told)


def console_bulk(scene: Scene, attempt: Attempt) -> str:
    maker = scene.cluster.logged_in("operations" if attempt.is_authorised else "care")
    files = {"file": ("salaries.csv", _salaries(scene, attempt).read_bytes())}
    told = maker.post("/bulk", files=files, id=attempt.id.hex, kind="paybill", number=scene.paybill)
    if not maker.last.url.path.startswith("/bulk/"):
        return str(told)
    told = _when_done(maker)
    if 'id="sign"' in maker.last.text:
        maker.post(maker.last.url.path, leave_out="on", reason="Salaries")
        told = _when_done(maker)
    if re.fullmatch(r"/bulk/[^/]+", batch := maker.last.url.path):
        checker = scene.cluster.logged_in("finance")
        checker.get(batch)
        _when_done(checker)
        approver = checker if attempt.has_second_person else maker
        form = checker.hidden() | {"form_token": approver.form_token, "again": "on" if attempt.confirms_repeat else ""}
        told = approver.post(batch, **form, decision="approve", reason="Seen")
        told += _when_done(checker)
    return str(told)


def cli_transfer(scene: Scene, attempt: Attempt) -> str:
    return scene.output_of(
        "--reason",
        "A correction",
        "transfer",
        scene.phone,
        scene.business,
        attempt.shillings,
        "--id",
        attempt.id.hex,
        "--yes",
    )


class EntryPoint(NamedTuple):
    pay: Callable[[Scene, Attempt], str]
    is_from_customer: bool  # the customer pays the business; otherwise the business pays the customer


_from_customer, _from_business = partial(EntryPoint, is_from_customer=True), partial(EntryPoint, is_from_customer=False)
ENTRY_POINTS = {
    "USSD bill": _from_customer(ussd_bill),
    "USSD pay-out": _from_business(ussd_payout),
    "gRPC bill": _from_customer(grpc_bill),
    "gRPC pay-out": _from_business(grpc_payout),
    "GSMA request": _from_customer(gsma_request),
    "GSMA mandate": _from_customer(gsma_mandate),
    "GSMA pay-out": _from_business(gsma_payout),
    "GSMA batch": _from_business(gsma_batch),
    "Daraja push": _from_customer(daraja_push),
    "Daraja pay-out": _from_business(daraja_payout),
    "MTN request": _from_customer(mtn_request),
    "MTN pay-out": _from_business(mtn_payout),
    "console pay-out": _from_business(console_payout),
    "console bulk": _from_business(console_bulk),
    "CLI bill": _from_customer(cli_bill),
    "CLI pay-out": _from_business(cli_payout),
    "CLI request": _from_customer(cli_request),
    "CLI bulk": _from_business(cli_bulk),
    "CLI transfer": _from_customer(cli_transfer),
}
"""By their names in docs/reference/guards.md."""
