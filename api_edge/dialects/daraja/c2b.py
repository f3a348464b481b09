"""Implements Daraja's APIs for payments that a customer starts: C2B validation and confirmation, and QR codes.

A QR code's MerchantName is ignored, because a code shows the name from the ledger.
"""

from __future__ import annotations

import uuid

from kibubu.business.v1.callbacks_pb2 import Event, Registration, Verdict
from kibubu.business.v1.common_pb2 import REASON_FORBIDDEN, REASON_INVALID
from kibubu.payments.v1 import payments_pb2
from kibubu.qr.v1.qr_pb2 import GetQrCodeRequest

from api_edge import qr_pictures
from api_edge.amounts import amount_text
from api_edge.dialect_interface import RenderedCallback, Response, json_bytes, json_response
from api_edge.dialects.daraja.formats import choice, own_account, party_of, timestamp
from api_edge.dialects.daraja.pushes import ACCOUNT_KINDS
from api_edge.fields import Fields, read_json
from api_edge.refusals import RefusedError, refused
from api_edge.request import Request, raise_refusal

QR_GENERATED = {"ResponseCode": "00", "ResponseDescription": "QR Code Successfully Generated."}
_QR_KINDS = {"BG": "till", "PB": "paybill", "WA": "agent"}
_QR_FIELDS = {"reference": "RefNo", "account": "CPI", "currency": "CPI"}


async def register(request: Request) -> Response:
    fields = request.fields()
    account = own_account(request, fields, "ShortCode")
    confirmation_url = fields.url("ConfirmationURL")
    validation_url = fields.url("ValidationURL", "")
    registration = Registration(
        dialect=request.dialect,
        confirmation_url=request.checked_url(confirmation_url, "ConfirmationURL"),
        validation_url=request.checked_url(validation_url, "ValidationURL"),
        accepts_by_default=choice(fields, "ResponseType", ("Completed", "Cancelled")) == "Completed",
    )
    raise_refusal(await request.client.register_addresses(request.credential, account.account_number, registration))
    return _accepted("Success")


async def simulate(request: Request) -> Response:
    sandbox, fields = request.require_sandbox(), request.fields()
    kind = ACCOUNT_KINDS[choice(fields, "CommandID", ACCOUNT_KINDS, "CustomerPayBillOnline")]
    account = own_account(request, fields, "ShortCode", kind)
    if account.kind not in ACCOUNT_KINDS.values():
        raise fields.invalid("ShortCode", "must be a till or a paybill")
    is_bill = account.kind == "paybill"
    payment = payments_pb2.Payment(
        payment_id=uuid.uuid4().bytes,
        kind=payments_pb2.PAYMENT_KIND_PAY_BILL if is_bill else payments_pb2.PAYMENT_KIND_PAY_TILL,
        payer_msisdn=fields.phone("Msisdn", account.currency),
        payee=account.number,
        amount_minor=fields.amount_minor("Amount", account.currency),
        currency=account.currency,
        reference=fields.text("BillRefNumber", or_number=True) if is_bill else "",
    )
    await sandbox.simulate(payment, "Msisdn")
    return _accepted("Accept the service request successfully.")


def _accepted(description: str) -> Response:
    """Return a success response. The misspelling `OriginatorCoversationID` is Daraja's own."""
    answer = {"OriginatorCoversationID": str(uuid.uuid4()), "ResponseCode": "0", "ResponseDescription": description}
    return json_response(200, answer)


def callback(event: Event) -> RenderedCallback:
    is_paid = event.HasField("confirmation")
    payment = event.confirmation if is_paid else event.validation
    first_name, *other_names = payment.payer_name.split() or [""]
    body = {
        "TransactionType": "Pay Bill" if payment.account_key == "paybill" else "Buy Goods",
        "TransID": payment.receipt or payment.payment_id.hex(),
        "TransTime": str(timestamp(payment.time_ns, payment.currency)),
        "TransAmount": amount_text(payment.amount_minor, payment.currency),
        "BusinessShortCode": payment.short_code,
        "BillRefNumber": payment.reference,
        "InvoiceNumber": "",
        "OrgAccountBalance": amount_text(payment.balance_minor, payment.currency) if is_paid else "",
        "ThirdPartyTransID": payment.payee_reference,
        "MSISDN": payment.payer,
        "FirstName": first_name,
        "MiddleName": " ".join(other_names[:-1]),
        "LastName": "".join(other_names[-1:]),
    }
    return RenderedCallback(json_bytes(body))


def read_validation(body: bytes) -> Verdict | None:
    try:
        fields = Fields(read_json(body))
        code = fields.text("ResultCode", or_number=True)
    except RefusedError:
        return None
    reference = fields.value("ThirdPartyTransID", "")
    payee_reference = str(reference) if type(reference) in (str, int) else ""
    return Verdict(accepted=not code.strip("0"), reason=code, payee_reference=payee_reference)


async def generate_qr_code(request: Request) -> Response:
    fields = request.fields()
    kind, size_pixels = _QR_KINDS[choice(fields, "TrxCode", _QR_KINDS)], qr_pictures.size_in(fields, "Size")
    account = own_account(request, fields, "CPI", kind)
    if account.kind != kind:
        raise fields.invalid("TrxCode", f"does not fit CPI, which is this key's {account.kind}")
    wanted = GetQrCodeRequest(
        credential=request.credential, account=party_of(account), currency=account.currency,
        amount_minor=fields.amount_minor("Amount", account.currency, 0),
        reference=fields.text("RefNo", "", or_number=True),
    )  # fmt: skip
    made = await request.client.qr_code(wanted)
    if made.refusal.field in _QR_FIELDS:
        reason = REASON_FORBIDDEN if made.refusal.reason == REASON_FORBIDDEN else REASON_INVALID
        raise refused(reason, _QR_FIELDS[made.refusal.field], made.refusal.sentence)
    picture = await qr_pictures.png_base64(raise_refusal(made).code, size_pixels)
    return json_response(200, QR_GENERATED | {"RequestID": uuid.uuid4().hex, "QRCode": picture})
