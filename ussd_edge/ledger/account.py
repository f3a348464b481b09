"""This module answers the menu's queries about an account and its holder.

They cover the balance, lists, payment requests, disputes, registration, PIN changes, blocking and fraud reports.
"""

from __future__ import annotations

from collections.abc import Sequence

from kibubu.customers.v1 import customers_pb2
from kibubu.fraud_reports.v1 import fraud_reports_pb2
from kibubu.payments.v1 import payments_pb2

from kibubu_client import InvalidRequestError
from ussd_edge.ledger.caches import PhoneReader
from ussd_edge.menu import asks
from ussd_edge.menu.answers import Answer, ListItem, PastPayees, PastPayment, StatementLine
from ussd_edge.menu.journeys import OF_KIND
from ussd_edge.menu.orders import Kind, Order
from ussd_edge.menu.payment_texts import shown_reference
from ussd_edge.step_ids import StepIds


async def answer_account(reader: PhoneReader, ids: StepIds, ask: asks.AskOfAccount) -> Answer:
    client, msisdn, currency = reader.client, reader.msisdn, reader.currency
    match ask:
        case asks.AskPastPayees(only):
            return Answer("ok", habits=_habits(await reader.habits(only or 0)))
        case asks.AskBalance():
            return await _balance(reader, ids, ask)
        case asks.AskIdentity(number):
            return Answer("ok", payable_as=_payable_as(await client.identify(number, currency)))
        case asks.AskReturnable():
            found = await client.returnable(msisdn, currency, with_received=True)
            return Answer("ok", waiting=tuple(map(_returnable, found)))
        case asks.AskDispute(receipt):
            dispute = payments_pb2.DisputeReversalRequest(msisdn=msisdn, currency=currency, receipt=receipt)
            disputed = await client.dispute_reversal(dispute)
            return Answer(disputed.status_name, until_ns=disputed.reversal.expire_time_ns)
        case asks.AskForgetBiller(paybill, reference):
            biller = payments_pb2.ForgetBillerRequest(
                msisdn=msisdn, currency=currency, paybill=paybill, reference=reference
            )
            return Answer((await client.forget_biller(biller)).status_name)
        case asks.AskPaymentRequests():
            newest_first = reversed((await client.waiting(msisdn, currency)).requests)
            return Answer("ok", waiting=tuple(map(_pay_request, newest_first)))
        case asks.AskDeclineRequest(request):
            declined = await client.decline_pay_request(b"", msisdn, number=request, currency=currency)
            return Answer(declined.status_name)
        case asks.AskCheckCustomer():
            return await _check_customer(reader, ids, ask)
        case asks.AskOwnLimit():
            return await _own_limit(reader, ids, ask)
        case asks.AskTokens():
            return Answer("ok", purchases=await client.tokens(msisdn, currency))
        case asks.AskForPayment():
            return await _request_payment(reader, ids, ask)


async def _balance(reader: PhoneReader, ids: StepIds, ask: asks.AskBalance) -> Answer:
    request = payments_pb2.CheckBalanceRequest(
        request_id=ids.of(ask.step, "balance"),
        msisdn=reader.msisdn,
        currency=reader.currency,
        pin=ask.pin,
        recent_max=ask.recent,
        with_reserved=True,
        with_vouchers=ask.with_vouchers,
    )
    found = await reader.client.check_balance(request)
    return Answer(
        found.status_name,
        balance_minor=found.balance_minor,
        available_minor=found.available_minor,
        tries_left=found.pin_tries_left,
        waiting_minor=found.waiting.amount_minor,
        wait_until_ns=found.waiting.until_time_ns,
        recent=tuple(map(_recent, found.recent)),
        vouchers=found.vouchers,
    )


async def _check_customer(reader: PhoneReader, ids: StepIds, ask: asks.AskCheckCustomer) -> Answer:
    request = payments_pb2.CheckIdentityRequest(
        request_id=ids.of(ask.step, "check id"), currency=reader.currency, agent_msisdn=reader.msisdn, pin=ask.pin,
        msisdn=ask.number, id_number=ask.id_number,
    )  # fmt: skip
    try:
        response = await reader.client.check_identity(request)
    except InvalidRequestError:
        return Answer("id_number_malformed")
    return Answer(response.status_name, tries_left=response.pin_tries_left)


async def _own_limit(reader: PhoneReader, ids: StepIds, ask: asks.AskOwnLimit) -> Answer:
    request = payments_pb2.ManageOwnLimitRequest(
        request_id=ids.of(ask.step, "own limit"), msisdn=reader.msisdn, currency=reader.currency, pin=ask.pin,
        limit_minor=ask.limit_minor,
    )  # fmt: skip
    found = await reader.client.manage_own_limit(request)
    return Answer(
        found.status_name, tries_left=found.pin_tries_left, limit_minor=found.limit.limit_minor,
        amount_minor=found.limit.next_limit_minor, until_ns=found.limit.next_time_ns,
    )  # fmt: skip


async def _request_payment(reader: PhoneReader, ids: StepIds, ask: asks.AskForPayment) -> Answer:
    request = payments_pb2.RequestPaymentRequest(
        pay_request_id=ids.of(ask.step, f"ask {ask.payer} {ask.amount_minor}"),
        merchant_msisdn=reader.msisdn,
        payer_msisdn=ask.payer,
        amount_minor=ask.amount_minor,
        currency=reader.currency,
        pin=ask.pin,
    )
    response = await reader.client.request_payment(request)
    status = "payer_is_no_merchant" if response.status_name == "payee_not_found" else response.status_name
    return Answer(status, tries_left=response.pin_tries_left)


def _recent(one: payments_pb2.RecentPayment) -> StatementLine:
    return StatementLine(
        one.timestamp_ns, one.amount_minor, one.other_name, one.other_number, one.kind, one.waits, one.commission_minor,
        one.is_from_savings, one.is_court_order,
    )  # fmt: skip


def _pay_request(one: payments_pb2.PayRequest) -> ListItem:
    reference = shown_reference(one)
    return ListItem(one.number, one.merchant_name, one.amount_minor, other_number=one.merchant, reference=reference)


def _returnable(one: payments_pb2.Returnable) -> ListItem:
    return ListItem(
        one.number, one.other_name, one.amount_minor, one.is_asked, one.pay_time_ns, one.other_number, one.receipt,
        one.expire_time_ns, is_received=one.is_received,
    )  # fmt: skip


def recent_payees(payees: Sequence[payments_pb2.PastPayment]) -> Answer:
    return Answer("ok", habits=PastPayees(tuple(map(_habit, payees))))


def _habits(found: payments_pb2.Habits) -> PastPayees:
    return PastPayees(
        payees=tuple(map(_habit, found.payees)),
        tills=tuple(map(_habit, found.tills)),
        billers=tuple(map(_habit, found.billers)),
        last=_habit(found.last) if int(found.last.kind) in OF_KIND else None,
    )


def _habit(past: payments_pb2.PastPayment) -> PastPayment:
    return PastPayment(Order(Kind(past.kind), past.payee, past.amount_minor, past.reference), past.payee_name)


def _payable_as(found: payments_pb2.NumberIdentity) -> tuple[tuple[Kind, str], ...]:
    numbers = {Kind.PAY_TILL: found.till, Kind.PAY_BILL: found.paybill, Kind.CASH_OUT: found.agent}
    if found.has_account and not any(numbers.values()):
        numbers[Kind.SEND_MONEY] = found.msisdn
    return tuple((kind, number) for kind, number in numbers.items() if number)


async def answer_customer(reader: PhoneReader, ids: StepIds, ask: asks.AskOfCustomer) -> Answer:
    client, msisdn, currency = reader.client, reader.msisdn, reader.currency
    match ask:
        case asks.AskChangePin(pin, new_pin, step):
            change = payments_pb2.ChangePinRequest(
                request_id=ids.of(step, "change PIN"), msisdn=msisdn, currency=currency, pin=pin, new_pin=new_pin
            )
            changed = await client.change_pin(change)
            return Answer(changed.status_name, tries_left=changed.pin_tries_left)
        case asks.AskBlock():
            return await _block(reader, ids, ask)
        case asks.AskReportFraud():
            return await _report_fraud(reader, ids, ask)
        case asks.AskRegister():
            response = await client.register(_registration(reader, ids, ask))
        case asks.AskCheckPin(pin, step):
            by_pin = customers_pb2.CheckPinRequest(
                request_id=ids.of(step, "check PIN"), msisdn=msisdn, currency=currency, pin=pin
            )
            response = await client.check_pin(by_pin)
        case asks.AskCheckId(id_number, step):
            by_id = customers_pb2.CheckIdNumberRequest(
                request_id=ids.of(step, "check ID"), msisdn=msisdn, currency=currency, id_number=id_number
            )
            response = await client.check_id_number(by_id)
        case asks.AskSetPin(permit, new_pin, step, validate_only):
            new = customers_pb2.SetPinRequest(
                request_id=ids.of(step, "set PIN"), msisdn=msisdn, currency=currency, permit=permit, new_pin=new_pin,
                validate_only=validate_only,
            )  # fmt: skip
            response = await client.set_pin(new)
        case asks.AskCancel(step):
            cancel = customers_pb2.CancelRequest(request_id=ids.of(step, "cancel"), msisdn=msisdn, currency=currency)
            response = await client.cancel_registration_or_reset(cancel)
    return Answer(
        response.status_name,
        tries_left=response.tries_left,
        permit=response.permit,
        until_ns=response.reset_ready_time_ns,
        age_years_min=response.age_years_min,
    )


def _registration(reader: PhoneReader, ids: StepIds, ask: asks.AskRegister) -> customers_pb2.RegisterRequest:
    number, name, id_kind, id_number, birth_date = (*ask.given, "", "", "", "")[:5]
    return customers_pb2.RegisterRequest(
        request_id=ids.of(ask.step, f"register {number}"),
        msisdn=number,
        currency=reader.currency,
        name=name,
        identity=customers_pb2.Identity(id_kind=id_kind, id_number=id_number, birth_date=birth_date),
        agent_msisdn=reader.msisdn if ask.by_agent else "",
        agent_pin=ask.pin,
        language=ask.language,
        validate_only=ask.validate_only,
    )


async def _report_fraud(reader: PhoneReader, ids: StepIds, ask: asks.AskReportFraud) -> Answer:
    request = fraud_reports_pb2.ReportFraudRequest(
        request_id=ids.of(ask.step, f"report {ask.number} {ask.since_s} {ask.payee}"),
        kind=fraud_reports_pb2.FRAUD_KIND_TAKEOVER if ask.since_s else fraud_reports_pb2.FRAUD_KIND_SCAM,
        msisdn=ask.number, currency=reader.currency, from_msisdn=reader.msisdn, pin=ask.proof if ask.is_pin else "",
        id_number="" if ask.is_pin else ask.proof,
    )  # fmt: skip
    if ask.since_s:
        request.since_s = ask.since_s
    elif ask.payee:
        request.payee = ask.payee
    done = await reader.client.report_fraud(request)
    return Answer(done.status_name, tries_left=done.tries_left, report=done)


async def _block(reader: PhoneReader, ids: StepIds, ask: asks.AskBlock) -> Answer:
    request = payments_pb2.BlockAccountRequest(
        request_id=ids.of(ask.step, f"block {ask.number}"), msisdn=ask.number, currency=reader.currency, pin=ask.pin,
        from_msisdn=reader.msisdn,
    )  # fmt: skip
    response = await reader.client.block_account(request)
    status = response.status_name
    if status == "pin_locked":  # the account's PIN is locked, or the calling phone has no tries left
        status = "blocked_already" if response.is_locked else "cannot_be_blocked_here"
    return Answer(status, tries_left=response.pin_tries_left)
