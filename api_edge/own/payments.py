"""Lets a business get paid by bills, consents and QR codes, and settle its balance to its bank account.

The providers' APIs can read and pay bills, but cannot create them. A consent is a mandate, a link or an authorisation
code. A scanned QR code becomes a request to pay.
"""

from __future__ import annotations

import uuid
from typing import Any

from kibubu.business.v1.accounts_pb2 import CancelConsentRequest, Consent, ListBusinessConsentsRequest, PresentBill
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.operations_pb2 import PURPOSE_SETTLEMENT, Order, Pay
from kibubu.consents.v1.consents_pb2 import ConsentKind, ConsentState
from kibubu.qr.v1.qr_pb2 import GetQrCodeRequest

from api_edge import qr_pictures
from api_edge.amounts import amount_text
from api_edge.dialect_interface import Response, json_response, non_empty
from api_edge.fields import time_text
from api_edge.own.approvals import described_operation, described_party
from api_edge.own.openapi import Section
from api_edge.request import KEY_HEADER, Request, raise_refusal

_BILL = {"biller": "888880", "customer": "254712000001", "reference": "INV-142", "amount": "1200.00", "currency": "KES"}

_CONSENT_KINDS = {name.removeprefix("CONSENT_KIND_").lower(): kind for name, kind in ConsentKind.items() if kind}
_STATES = {name.removeprefix("CONSENT_STATE_").lower(): state for name, state in ConsentState.items() if state}
_KIND_NAMES = {kind: name for name, kind in _CONSENT_KINDS.items()}
_STATE_NAMES = {state: name for name, state in _STATES.items()}

_PAYEE = {"kind": "till", "number": "123456", "name": "Mama Mboga"}
_CONSENT_EXAMPLE = {
    "id": "7d1c0c52-8f0e-41b7-a2c4-6b1e9a0d5f33",
    "kind": "mandate",
    "state": "active",
    "customer": {"kind": "msisdn", "number": "254712000002", "name": "Otieno"},
    "payee": _PAYEE,
    "allows": ["pull"],
    "amount_max": "500.00",
    "currency": "KES",
    "every_months": 1,
    "start_date": "2027-01-31",
    "create_time": "2027-01-31T09:30:00.000Z",
}

_IDEMPOTENCY = {KEY_HEADER: "A unique value. A retry with the same value never pays twice."}
_QR_KINDS = ("till", "paybill", "agent")
_EXPIRE_S_MAX = 30 * 86_400
_SCANNED_CHARACTERS_MAX = 520  # The longest code has 512, and a scanner may add line ends.

_CODE = "00020101021128220008ke.go.qr0106123456..."
_PAYMENT = {"currency": "KES", "amount": "150.00", "reference": "order-1"}

_BILLS = Section("Bills")
_CONSENTS = Section("Mandates, links and codes")
_QR_CODES = Section("QR codes")
_SETTLEMENTS = Section("Settlements")


@_BILLS.route(
    "POST /bills",
    answer=_BILL,
    body=_BILL | {"minimum": "200.00", "due_date": "2027-01-31", "description": "Water", "withdrawn": False},
)
async def present_bill(request: Request) -> Response:
    """Present a bill; reuse its reference to correct or cancel it"""
    fields = request.fields()
    currency = fields.currency("currency")
    order = PresentBill(
        biller=Party(kind="paybill", number=fields.text("biller", "")),
        customer=Party(kind="msisdn", number=fields.phone("customer", currency)),
        reference=fields.text("reference"),
        currency=currency,
        due_date=fields.text("due_date", ""),
        description=fields.text("description", ""),
    )
    if not fields.boolean("withdrawn", default=False):
        order.amount_minor = fields.amount_minor("amount", currency)
        order.minimum_minor = fields.amount_minor("minimum", currency, 0)
    if order.minimum_minor > order.amount_minor:
        raise fields.invalid("minimum", "must not be more than the amount")
    # Presenting the same reference again is harmless, so the caller needs no idempotency key.
    bill = raise_refusal((await request.submit(Order(present_bill=order), uuid.uuid4().hex)).operation).bill
    presented = {"biller": bill.biller.number, "customer": bill.customer.number, "reference": bill.reference}
    return json_response(200, presented | {"amount": amount_text(bill.amount_minor, currency), "currency": currency})


@_CONSENTS.route(
    "GET /consents",
    answer={"consents": [_CONSENT_EXAMPLE], "next_page_token": "1042/1/3"},
    query={
        "kind": f"One of {', '.join(_CONSENT_KINDS)}.",
        "state": f"One of {', '.join(_STATES)}.",
        "page_token": "The next_page_token of the previous page.",
    },
)
async def list_consents(request: Request) -> Response:
    """List the mandates, links and codes of all customers; next_page_token is set if there are more"""
    query = request.query()
    state = query.choice("state", _STATES, "")
    wanted = ListBusinessConsentsRequest(
        credential=request.credential,
        kind=_CONSENT_KINDS.get(query.choice("kind", _CONSENT_KINDS, ""), ConsentKind.CONSENT_KIND_UNSPECIFIED),
        states=[_STATES[state]] if state else [],
        page_token=query.text("page_token", ""),
    )
    page = raise_refusal(await request.client.business_consents(wanted))
    more = non_empty(next_page_token=page.next_page_token)
    return json_response(200, {"consents": [_described_consent(one) for one in page.consents], **more})


@_CONSENTS.route("POST /consents/{id}/cancel", answer=_CONSENT_EXAMPLE | {"state": "cancelled"})
async def cancel_consent(request: Request) -> Response:
    """Cancel a mandate, link or code permanently"""
    wanted = CancelConsentRequest(credential=request.credential, consent_id=request.params["id"])
    answer = raise_refusal(await request.client.cancel_consent(wanted))
    return json_response(200, _described_consent(answer.consent))


def _described_consent(consent: Consent) -> dict[str, Any]:
    """Return a consent as a JSON object, omitting empty members."""
    terms = consent.terms
    allows = {"pull": terms.may_pull, "push": terms.may_push, "read": terms.may_read}
    return non_empty(
        id=str(uuid.UUID(consent.consent_id)),
        kind=_KIND_NAMES.get(consent.kind),
        state=_STATE_NAMES.get(consent.state),
        customer=described_party(consent.account),
        payee=described_party(consent.payee),
        allows=[name for name, is_allowed in allows.items() if is_allowed],
        amount_max=terms.amount_max_minor and amount_text(terms.amount_max_minor, consent.currency),
        currency=consent.currency,
        every_days=terms.frequency.days,
        every_months=terms.frequency.months,
        payments=consent.payments,
        payments_max=terms.payments_max,
        start_date=terms.start_date,
        end_date=terms.end_date,
        create_time=time_text(consent.create_time_ns),
    )


@_QR_CODES.route(
    "POST /qr-codes",
    answer={"code": _CODE, "png": "iVBORw0KGgo...", "payee": _PAYEE, "expire_time": "2027-01-31T09:45:00.000Z"},
    body={"account": "123456", "kind": "till", **_PAYMENT, "expire_s": 900, "size": 300},
    required=("account", "currency"),
)
async def create_qr_code(request: Request) -> Response:
    """Make a QR code; with an amount, it is dynamic, expires and can be paid once"""
    fields = request.fields()
    currency, size_pixels = fields.currency("currency"), qr_pictures.size_in(fields, "size")
    kind = fields.choice("kind", _QR_KINDS, "short_code")
    wanted = GetQrCodeRequest(
        credential=request.credential,
        account=Party(kind=kind, number=fields.text("account", or_number=True)),
        currency=currency,
        amount_minor=fields.amount_minor("amount", currency, 0),
        reference=fields.text("reference", ""),
        expire_s=fields.integer("expire_s", 1, _EXPIRE_S_MAX, 0),
    )
    made = raise_refusal(await request.client.qr_code(wanted))
    picture = await qr_pictures.png_base64(made.code, size_pixels)
    expiry = {"expire_time": time_text(made.expire_time_ns)} if made.expire_time_ns else {}
    return json_response(200, {"code": made.code, "png": picture, "payee": described_party(made.payee)} | expiry)


@_QR_CODES.route(
    "POST /qr-payments",
    answer={"id": "7d1c0c52-8f0e-41b7-a2c4-6b1e9a0d5f33", "state": "pending", "payee": _PAYEE, **_PAYMENT},
    body={"code": _CODE, "payer": "254712000001", **_PAYMENT},
    headers=_IDEMPOTENCY,
    status=202,
    required=("code", "payer", "currency", KEY_HEADER),
)
async def pay_qr_code(request: Request) -> Response:
    """Ask a customer to pay a scanned code with the PIN; read the result from /operations/{id}"""
    fields = request.fields()
    currency = fields.currency("currency")
    pay = Pay(
        payer=Party(kind="msisdn", number=fields.phone("payer", currency)),
        payee=Party(kind="qr_code", number=fields.text("code", length_max=_SCANNED_CHARACTERS_MAX).strip()),
        amount_minor=fields.amount_minor("amount", currency, 0),
        currency=currency,
        reference=fields.text("reference", ""),
        is_collection=True,
    )
    described = await _submit(request, pay)
    described.get("payer", {}).pop("name", None)  # The customer has agreed to nothing yet.
    return json_response(202, described)


@_SETTLEMENTS.route(
    "POST /settlements",
    answer={"id": "7d1c0c52-8f0e-41b7-a2c4-6b1e9a0d5f33", "state": "pending", "amount": "75000.00"},
    body={"account": "123456", "amount": "75000.00", "currency": "KES", "reference": "Week 4"},
    headers=_IDEMPOTENCY,
    status=202,
    required=("account", "amount", "currency", KEY_HEADER),
)
async def settle(request: Request) -> Response:
    """Pay an amount to the account's registered bank account; read the result from /operations/{id}"""
    fields = request.fields()
    currency = fields.currency("currency")
    pay = Pay(
        purpose=PURPOSE_SETTLEMENT,
        payer=Party(kind="short_code", number=fields.text("account", or_number=True)),
        amount_minor=fields.amount_minor("amount", currency),
        currency=currency,
        reference=fields.text("reference", ""),
    )
    return json_response(202, await _submit(request, pay))


async def _submit(request: Request, pay: Pay) -> dict[str, Any]:
    return described_operation((await request.submit(Order(pay=pay), request.idempotency_key())).operation)
