"""This module answers the menu's queries for the balance, lists, payment requests and disputes."""

from __future__ import annotations

from collections.abc import Sequence

from kibubu.payments.v1 import payments_pb2
from kibubu.rails.v1 import rails_pb2

from kibubu_client import InvalidRequestError
from ussd_edge.ledger.phone_reader import PhoneReader
from ussd_edge.menu.answers import Answer, ListItem, PastPayees, PastPayment, PrepaidTokens, StatementLine, Voucher
from ussd_edge.menu.asks import (
    AskBalance,
    AskCheckCustomer,
    AskDeclineRequest,
    AskDispute,
    AskForgetBiller,
    AskForPayment,
    AskIdentity,
    AskOfAccount,
    AskOwnLimit,
    AskPastPayees,
    AskPaymentRequests,
    AskReturnable,
    AskTokens,
)
from ussd_edge.menu.journeys import OF_KIND
from ussd_edge.menu.orders import Kind, Order
from ussd_edge.references import shown_reference
from ussd_edge.step_ids import StepIds


async def answer(holder: PhoneReader, ids: StepIds, ask: AskOfAccount) -> Answer:
    client, msisdn, currency = holder.client, holder.msisdn, holder.currency
    match ask:
        case AskPastPayees(only):
            return Answer("ok", habits=_habits(await holder.habits(only or 0)))
        case AskBalance():
            return await _balance(holder, ids, ask)
        case AskIdentity(number):
            return Answer("ok", payable_as=_payable_as(await client.identify(number, currency)))
        case AskReturnable():
            found = await client.returnable(msisdn, currency, with_received=True)
            return Answer("ok", waiting=tuple(map(_returnable, found)))
        case AskDispute(receipt):
            dispute = payments_pb2.DisputeReversalRequest(msisdn=msisdn, currency=currency, receipt=receipt)
            disputed = await client.dispute_reversal(dispute)
            return Answer(disputed.status_name, until_ns=disputed.reversal.expire_time_ns)
        case AskForgetBiller(paybill, reference):
            biller = payments_pb2.ForgetBillerRequest(
                msisdn=msisdn, currency=currency, paybill=paybill, reference=reference
            )
            return Answer((await client.forget_biller(biller)).status_name)
        case AskPaymentRequests():
            newest_first = reversed((await client.waiting(msisdn, currency)).requests)
            waiting = (
                ListItem(
                    one.number,
                    one.merchant_name,
                    one.amount_minor,
                    other_number=one.merchant,
                    reference=shown_reference(one),
                )
                for one in newest_first
            )
            return Answer("ok", waiting=tuple(waiting))
        case AskDeclineRequest(request):
            return Answer(
                (await client.decline_pay_request(b"", msisdn, number=request, currency=currency)).status_name
            )
        case AskCheckCustomer():
            return await _check_customer(holder, ids, ask)
        case AskOwnLimit():
            return await _own_limit(holder, ids, ask)
        case AskTokens():
            return Answer("ok", purchases=tuple(map(_purchase, await client.tokens(msisdn, currency))))
        case AskForPayment():
            return await _request_payment(holder, ids, ask)


async def _balance(holder: PhoneReader, ids: StepIds, ask: AskBalance) -> Answer:
    request = payments_pb2.CheckBalanceRequest(
        request_id=ids.of(ask.step, "balance"),
        msisdn=holder.msisdn,
        currency=holder.currency,
        pin=ask.pin,
        recent_max=ask.recent,
        with_reserved=True,
        with_vouchers=ask.with_vouchers,
    )
    found = await holder.client.check_balance(request)
    return Answer(
        found.status_name,
        balance_minor=found.balance_minor,
        available_minor=found.available_minor,
        tries_left=found.pin_tries_left,
        waiting_minor=found.waiting.amount_minor,
        wait_until_ns=found.waiting.until_time_ns,
        recent=tuple(map(_recent, found.recent)),
        vouchers=tuple(
            Voucher(one.payee_msisdn, one.amount_minor, one.secret, one.is_locked) for one in found.vouchers
        ),
    )


async def _check_customer(holder: PhoneReader, ids: StepIds, ask: AskCheckCustomer) -> Answer:
    request = payments_pb2.CheckIdentityRequest(
        request_id=ids.of(ask.step, "check id"), currency=holder.currency, agent_msisdn=holder.msisdn, pin=ask.pin,
        msisdn=ask.number, id_number=ask.id_number,
    )  # fmt: skip
    try:
        response = await holder.client.check_identity(request)
    except InvalidRequestError:
        return Answer("id_number_malformed")
    return Answer(response.status_name, tries_left=response.pin_tries_left)


async def _own_limit(holder: PhoneReader, ids: StepIds, ask: AskOwnLimit) -> Answer:
    request = payments_pb2.ManageOwnLimitRequest(
        request_id=ids.of(ask.step, "own limit"), msisdn=holder.msisdn, currency=holder.currency, pin=ask.pin,
        limit_minor=ask.limit_minor,
    )  # fmt: skip
    found = await holder.client.manage_own_limit(request)
    return Answer(
        found.status_name, tries_left=found.pin_tries_left, limit_minor=found.limit.limit_minor,
        amount_minor=found.limit.next_limit_minor, until_ns=found.limit.next_time_ns,
    )  # fmt: skip


async def _request_payment(holder: PhoneReader, ids: StepIds, ask: AskForPayment) -> Answer:
    request = payments_pb2.RequestPaymentRequest(
        pay_request_id=ids.of(ask.step, f"ask {ask.payer} {ask.amount_minor}"),
        merchant_msisdn=holder.msisdn,
        payer_msisdn=ask.payer,
        amount_minor=ask.amount_minor,
        currency=holder.currency,
        pin=ask.pin,
    )
    response = await holder.client.request_payment(request)
    status = "payer_is_no_merchant" if response.status_name == "payee_not_found" else response.status_name
    return Answer(status, tries_left=response.pin_tries_left)


def _recent(one: payments_pb2.RecentPayment) -> StatementLine:
    return StatementLine(
        one.timestamp_ns, one.amount_minor, one.other_name, one.other_number, one.kind, one.waits, one.commission_minor,
        one.is_from_savings, one.is_court_order,
    )  # fmt: skip


def _purchase(one: rails_pb2.Token) -> PrepaidTokens:
    return PrepaidTokens(
        one.receipt, one.institution_name, one.account, one.amount_minor, one.pay_time_ns, tuple(one.tokens), one.units
    )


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
