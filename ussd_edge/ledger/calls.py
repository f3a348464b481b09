"""This module sends the requests that the menu's journeys build themselves, such as a PIN change or a fraud report."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from google.protobuf.message import Message
from kibubu.consents.v1 import consents_pb2
from kibubu.customers.v1 import customers_pb2
from kibubu.fraud_reports.v1 import fraud_reports_pb2
from kibubu.overdraft.v1 import overdraft_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.savings.v1 import savings_pb2
from kibubu.standing_orders.v1 import standing_orders_pb2

from kibubu_client import Client, InvalidRequestError
from ussd_edge.menu.answers import Answer
from ussd_edge.menu.asks import AskCall
from ussd_edge.step_ids import StepIds


def _methods(client: Client) -> dict[type[Message], Callable[[Any], Awaitable[Any]]]:
    return {
        consents_pb2.ApproveConsentRequest: client.approve_consent,
        customers_pb2.CancelRequest: client.cancel_registration_or_reset,
        customers_pb2.CheckIdNumberRequest: client.check_id_number,
        customers_pb2.CheckPinRequest: client.check_pin,
        customers_pb2.RegisterRequest: client.register,
        customers_pb2.SetPinRequest: client.set_pin,
        fraud_reports_pb2.ReportFraudRequest: client.report_fraud,
        overdraft_pb2.ManageOverdraftRequest: client.manage_overdraft,
        payments_pb2.BlockAccountRequest: client.block_account,
        payments_pb2.ChangePinRequest: client.change_pin,
        payments_pb2.CheckIdentityRequest: client.check_identity,
        payments_pb2.DisputeReversalRequest: client.dispute_reversal,
        payments_pb2.ForgetBillerRequest: client.forget_biller,
        payments_pb2.ManageOwnLimitRequest: client.manage_own_limit,
        payments_pb2.RequestPaymentRequest: client.request_payment,
        savings_pb2.ManageSavingsRequest: client.manage_savings,
        standing_orders_pb2.ChangeStandingOrderRequest: client.change_standing_order,
        standing_orders_pb2.CreateStandingOrderRequest: client.create_standing_order,
    }


async def answer_call(client: Client, ids: StepIds, ask: AskCall) -> Answer:
    """Give the request its ID, and send it."""
    request = ask.request
    if ask.purpose:
        id_field = "pay_request_id" if isinstance(request, payments_pb2.RequestPaymentRequest) else "request_id"
        setattr(request, id_field, ids.of(ask.step, ask.purpose))
    try:
        return _answer_of(await _methods(client)[type(request)](request))
    except InvalidRequestError:
        if isinstance(request, payments_pb2.CheckIdentityRequest):
            return Answer("id_number_malformed")
        raise


def _answer_of(response: Any) -> Answer:
    """Return the response, with the fields that several journeys or the texts of refusals read."""
    tries_left = getattr(response, "pin_tries_left", 0) or getattr(response, "tries_left", 0)
    answer = Answer(response.status_name, tries_left=tries_left, response=response)
    if isinstance(response, customers_pb2.CustomerResponse):
        answer.permit = response.permit
        answer.until_ns = response.reset_ready_time_ns
        answer.age_years_min = response.age_years_min
    return answer
