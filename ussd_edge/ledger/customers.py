"""This module answers the menu's queries for registration, PIN changes, blocking and fraud reports."""

from __future__ import annotations

from kibubu.customers.v1 import customers_pb2
from kibubu.fraud_reports.v1 import fraud_reports_pb2
from kibubu.payments.v1 import payments_pb2

from ussd_edge.ledger.phone_reader import PhoneReader
from ussd_edge.menu.answers import Answer, ReportResult
from ussd_edge.menu.asks import (
    AskBlock,
    AskCancel,
    AskChangePin,
    AskCheckId,
    AskCheckPin,
    AskOfCustomer,
    AskRegister,
    AskReportFraud,
    AskSetPin,
)
from ussd_edge.step_ids import StepIds


async def answer(holder: PhoneReader, ids: StepIds, ask: AskOfCustomer) -> Answer:
    client, msisdn, currency = holder.client, holder.msisdn, holder.currency
    match ask:
        case AskChangePin():
            return await _change_pin(holder, ids, ask)
        case AskBlock():
            return await _block(holder, ids, ask)
        case AskReportFraud():
            return await _report_fraud(holder, ids, ask)
        case AskRegister():
            response = await client.register(_registration(holder, ids, ask))
        case AskCheckPin(pin, step):
            by_pin = customers_pb2.CheckPinRequest(
                request_id=ids.of(step, "check PIN"), msisdn=msisdn, currency=currency, pin=pin
            )
            response = await client.check_pin(by_pin)
        case AskCheckId(id_number, step):
            by_id = customers_pb2.CheckIdNumberRequest(
                request_id=ids.of(step, "check ID"), msisdn=msisdn, currency=currency, id_number=id_number
            )
            response = await client.check_id_number(by_id)
        case AskSetPin(permit, new_pin, step, validate_only):
            new = customers_pb2.SetPinRequest(
                request_id=ids.of(step, "set PIN"), msisdn=msisdn, currency=currency, permit=permit, new_pin=new_pin,
                validate_only=validate_only,
            )  # fmt: skip
            response = await client.set_pin(new)
        case AskCancel(step):
            cancel = customers_pb2.CancelRequest(request_id=ids.of(step, "cancel"), msisdn=msisdn, currency=currency)
            response = await client.cancel_registration_or_reset(cancel)
    return Answer(
        response.status_name,
        tries_left=response.tries_left,
        permit=response.permit,
        until_ns=response.reset_ready_time_ns,
        age_years_min=response.age_years_min,
    )


def _registration(holder: PhoneReader, ids: StepIds, ask: AskRegister) -> customers_pb2.RegisterRequest:
    number, name, id_kind, id_number, birth_date = (*ask.given, "", "", "", "")[:5]
    return customers_pb2.RegisterRequest(
        request_id=ids.of(ask.step, f"register {number}"),
        msisdn=number,
        currency=holder.currency,
        name=name,
        identity=customers_pb2.Identity(id_kind=id_kind, id_number=id_number, birth_date=birth_date),
        agent_msisdn=holder.msisdn if ask.by_agent else "",
        agent_pin=ask.pin,
        language=ask.language,
        validate_only=ask.validate_only,
    )


async def _change_pin(holder: PhoneReader, ids: StepIds, ask: AskChangePin) -> Answer:
    request = payments_pb2.ChangePinRequest(
        request_id=ids.of(ask.step, "change PIN"), msisdn=holder.msisdn, currency=holder.currency, pin=ask.pin,
        new_pin=ask.new_pin,
    )  # fmt: skip
    response = await holder.client.change_pin(request)
    return Answer(response.status_name, tries_left=response.pin_tries_left)


async def _report_fraud(holder: PhoneReader, ids: StepIds, ask: AskReportFraud) -> Answer:
    request = fraud_reports_pb2.ReportFraudRequest(
        request_id=ids.of(ask.step, f"report {ask.number} {ask.since_s} {ask.payee}"),
        kind=fraud_reports_pb2.FRAUD_KIND_TAKEOVER if ask.since_s else fraud_reports_pb2.FRAUD_KIND_SCAM,
        msisdn=ask.number, currency=holder.currency, from_msisdn=holder.msisdn, pin=ask.proof if ask.is_pin else "",
        id_number="" if ask.is_pin else ask.proof,
    )  # fmt: skip
    if ask.since_s:
        request.since_s = ask.since_s
    elif ask.payee:
        request.payee = ask.payee
    done = await holder.client.report_fraud(request)
    result = ReportResult(done.number, done.is_blocked, done.disputed_minor, done.cancelled_minor, done.held_minor)
    return Answer(done.status_name, tries_left=done.tries_left, report=result)


async def _block(holder: PhoneReader, ids: StepIds, ask: AskBlock) -> Answer:
    request = payments_pb2.BlockAccountRequest(
        request_id=ids.of(ask.step, f"block {ask.number}"), msisdn=ask.number, currency=holder.currency, pin=ask.pin,
        from_msisdn=holder.msisdn,
    )  # fmt: skip
    response = await holder.client.block_account(request)
    status = response.status_name
    if status == "pin_locked":  # the account's PIN is locked, or the calling phone has no tries left
        status = "blocked_already" if response.is_locked else "cannot_be_blocked_here"
    return Answer(status, tries_left=response.pin_tries_left)
