"""Renders the results that go to a ResultURL, or to the QueueTimeOutURL if the operation expired."""

from __future__ import annotations

from collections.abc import Mapping

from kibubu.business.v1.accounts_pb2 import Account
from kibubu.business.v1.common_pb2 import REASON_EXPIRED
from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, STATE_FAILED, STATE_PENDING, Operation, Transaction

from api_edge.amounts import amount_number, amount_text
from api_edge.dialect_interface import RenderedCallback, json_bytes
from api_edge.dialects.daraja.codes import result_of
from api_edge.dialects.daraja.context import DarajaContext, context_of, conversation_id, public_name, timestamp
from kibubu_client.country_clock import clock_of

_STATUSES = {STATE_PENDING: "Pending", STATE_COMPLETED: "Completed", STATE_FAILED: "Failed"}


def callback(operation: Operation) -> RenderedCallback:
    context = context_of(operation)
    code, description = result_of(operation, context.kind)
    result: dict[str, object] = {
        "ResultType": 0,
        "ResultCode": code,
        "ResultDesc": description,
        "OriginatorConversationID": operation.idempotency_key,
        "ConversationID": conversation_id(operation),
        "TransactionID": operation.transaction.receipt,
    }
    if operation.state == STATE_COMPLETED:
        is_enquiry = context.kind == "enquiry"
        parameters = context.parameters if is_enquiry else _PARAMETERS[context.kind](operation.transaction)
        result["ResultParameters"] = {"ResultParameter": _items(parameters)}
    result["ReferenceData"] = {"ReferenceItem": _references(operation, context)}
    url = context.timeout_url if operation.refusal.reason == REASON_EXPIRED else ""
    return RenderedCallback(json_bytes({"Result": result}), url=url)


def _items(values: Mapping[str, object]) -> list[dict[str, object]]:
    return [{"Key": key, "Value": value} for key, value in values.items()]


def _references(operation: Operation, context: DarajaContext) -> object:
    """Return the ReferenceItem, which Daraja sends as a list for B2B and as a single item otherwise."""
    item = {"Occasion": context.occasion} if context.occasion else {"QueueTimeoutURL": context.timeout_url}
    if context.kind == "b2b":
        return _items({"BillReferenceNumber": operation.order.pay.reference, **item})
    return _items(item)[0]


def _balance_line(name: str, currency: str, current_minor: int, available_minor: int, reserved_minor: int = 0) -> str:
    amounts = (amount_text(minor, currency) for minor in (current_minor, available_minor, reserved_minor, 0))
    return "|".join((f"{name} Account", currency, *amounts))


def _balance_after(paid: Transaction) -> str:
    """Format the balance after a payment, or return "" if the key may not read it."""
    is_known = paid.HasField("balance_minor")
    return _balance_line("Utility", paid.currency, paid.balance_minor, paid.balance_minor) if is_known else ""


def _of_b2c(paid: Transaction) -> dict[str, object]:
    funds = amount_number(paid.balance_minor, paid.currency) if paid.HasField("balance_minor") else ""
    return {
        "TransactionAmount": amount_number(paid.amount_minor, paid.currency),
        "TransactionReceipt": paid.receipt,
        "ReceiverPartyPublicName": public_name(paid.payee),
        "TransactionCompletedDateTime": f"{clock_of(paid.currency).local(paid.pay_time_ns):%d.%m.%Y %H:%M:%S}",
        "B2CUtilityAccountAvailableFunds": funds,
        "B2CWorkingAccountAvailableFunds": amount_number(0, paid.currency),
        "B2CRecipientIsRegisteredCustomer": "N" if paid.payee.institution else "Y",
        "B2CChargesPaidAccountAvailableFunds": amount_number(0, paid.currency),
    }


def _of_b2b(paid: Transaction) -> dict[str, object]:
    return {
        "Amount": amount_text(paid.amount_minor, paid.currency),
        "DebitPartyAffectedAccountBalance": _balance_after(paid),
        "TransCompletedTime": str(timestamp(paid.pay_time_ns, paid.currency)),
        "DebitPartyCharges": amount_text(paid.fee_minor, paid.currency),
        "ReceiverPartyPublicName": public_name(paid.payee),
        "Currency": paid.currency,
    }


def _of_reversal(paid: Transaction) -> dict[str, object]:
    return {
        "DebitAccountBalance": _balance_after(paid),
        "Amount": amount_number(paid.amount_minor, paid.currency),
        "TransCompletedTime": timestamp(paid.pay_time_ns, paid.currency),
        "OriginalTransactionID": paid.original_receipt,
        "Charge": amount_number(paid.fee_minor, paid.currency),
        "CreditPartyPublicName": public_name(paid.payee),
        "DebitPartyPublicName": public_name(paid.payer),
    }


_PARAMETERS = {"b2c": _of_b2c, "b2b": _of_b2b, "reversal": _of_reversal}


def of_balance(account: Account, now_ns: int) -> dict[str, str | int]:
    """Return the parameters of a balance result.

    A short code has only one account in Kibubu. It is reported as Daraja's Utility account, through which payments
    flow, and the other accounts are zero.
    """
    currency, balance = account.currency, account.balance
    lines = (
        *(_balance_line(name, currency, 0, 0) for name in ("Working", "Float")),
        _balance_line("Utility", currency, balance.current_minor, balance.available_minor, balance.reserved_minor),
        *(_balance_line(name, currency, 0, 0) for name in ("Charges Paid", "Organization Settlement")),
    )
    return {"AccountBalance": "&".join(lines), "BOCompletedTime": timestamp(now_ns, currency)}


def of_status(original: Operation) -> dict[str, str | int]:
    paid = original.transaction
    is_reversed = 0 < paid.amount_minor <= paid.returned_minor
    parameters: dict[str, str | int] = {
        "ReceiptNo": paid.receipt,
        "TransactionStatus": "Reversed" if is_reversed else _STATUSES[original.state],
        "TransactionReason": original.refusal.sentence,
        "OriginatorConversationID": original.idempotency_key,
        "ConversationID": conversation_id(original) if original.operation_id else "",
    }
    if paid.receipt:
        parameters |= {
            "Amount": amount_text(paid.amount_minor, paid.currency),
            "DebitPartyName": public_name(paid.payer),
            "CreditPartyName": public_name(paid.payee),
            "DebitPartyCharges": amount_text(paid.fee_minor, paid.currency),
            "InitiatedTime": timestamp(original.create_time_ns or paid.pay_time_ns, paid.currency),
            "FinalisedTime": timestamp(original.end_time_ns or paid.pay_time_ns, paid.currency),
        }
    return parameters
